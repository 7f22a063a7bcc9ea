//! The calls of the allocator that Rust has no safe form of.
#![allow(unsafe_code)]

/// Has the allocator use the buffers of messages again. By itself glibc gives the end of a heap back as soon as two of them are
/// free there, and each page of the next ones is a fault (mallopt(3)). To be called before there are threads.
pub fn keep_buffers() {
    #[cfg(target_env = "gnu")]
    {
        /// Anything smaller comes from a heap: twice the largest message.
        const MAPPED: i32 = 4 << 20;
        /// So much may be free at the end of each heap: what one stream has under way.
        const KEPT: i32 = 16 << 20;
        // SAFETY: it takes no pointer, and sets numbers under the allocator's own lock.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, MAPPED);
            libc::mallopt(libc::M_TRIM_THRESHOLD, KEPT);
        }
    }
}

/// Gives the system the pages that are free inside the heap. By itself glibc gives back only what is free at its end
/// (malloc_trim(3)); musl does it all. May take a tenth of a second for a gigabyte.
pub fn give_back_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes no pointer, and may be called by any thread at any time.
    unsafe {
        libc::malloc_trim(0);
    }
}
