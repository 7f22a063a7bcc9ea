//! The call of the allocator that Rust has no safe form of.
#![allow(unsafe_code)]

/// Gives the system the pages that are free inside the heap. By itself glibc gives back only what is free at its end
/// (malloc_trim(3)); musl does it all. May take a tenth of a second for a gigabyte.
pub fn give_back_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes no pointer, and may be called by any thread at any time.
    unsafe {
        libc::malloc_trim(0);
    }
}
