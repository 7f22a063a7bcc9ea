//! Programs of 32 bits, whose system calls have other numbers (arch/x86/entry/syscalls/syscall_32.tbl).
//!
//! `/proc/TID/syscall` does not say which numbers it shows: their fcntl(2) would be taken for getsockopt(2), their write(2)
//! for stat(2).

/// From this number on all architectures agree.
const FIRST_COMMON: i64 = 424;

/// Stands for the calls that `process` does not tell apart.
const OTHER: i64 = -1;

/// A line of `/proc/TID/syscall` with the number that its call has here. `auxv` reads `/proc/TID/auxv`, which is rarely needed.
pub(super) fn translate(line: String, auxv: impl FnOnce() -> Option<Vec<u8>>) -> String {
    // The last two are the stack pointer and the program counter.
    let are_low = line.split_whitespace().rev().take(2).all(|at| at.len() <= "0xffffffff".len());
    if are_low
        && let Some((number, rest)) = line.split_once(' ')
        && let Ok(number) = number.parse()
        && auxv().is_some_and(|auxv| has_short_words(&auxv))
    {
        return format!("{} {rest}", native(number));
    }
    line
}

/// The vector begins with a small number and an address or a size (getauxval(3)). With 64 bits the first has eight bytes to itself.
fn has_short_words(auxv: &[u8]) -> bool {
    auxv.get(4..8).is_some_and(|second| second != [0; 4])
}

/// The arguments that are looked at have the same places in both.
const fn native(number: i64) -> i64 {
    match number {
        5 => libc::SYS_open,
        8 => libc::SYS_creat,
        9 => libc::SYS_link,
        10 => libc::SYS_unlink,
        11 => libc::SYS_execve,
        12 => libc::SYS_chdir,
        14 => libc::SYS_mknod,
        15 => libc::SYS_chmod,
        16 | 198 => libc::SYS_lchown,
        19 | 140 => libc::SYS_lseek,
        30 => libc::SYS_utime,
        33 => libc::SYS_access,
        38 => libc::SYS_rename,
        39 => libc::SYS_mkdir,
        40 => libc::SYS_rmdir,
        55 | 221 => libc::SYS_fcntl,
        61 => libc::SYS_chroot,
        83 => libc::SYS_symlink,
        85 => libc::SYS_readlink,
        92 | 193 => libc::SYS_truncate,
        99 | 268 => libc::SYS_statfs,
        106 | 195 => libc::SYS_stat,
        107 | 196 => libc::SYS_lstat,
        108 | 197 => libc::SYS_fstat,
        141 => libc::SYS_getdents,
        182 | 212 => libc::SYS_chown,
        220 => libc::SYS_getdents64,
        226 => libc::SYS_setxattr,
        227 => libc::SYS_lsetxattr,
        229 => libc::SYS_getxattr,
        230 => libc::SYS_lgetxattr,
        232 => libc::SYS_listxattr,
        233 => libc::SYS_llistxattr,
        235 => libc::SYS_removexattr,
        236 => libc::SYS_lremovexattr,
        237 => libc::SYS_fremovexattr,
        271 => libc::SYS_utimes,
        292 => libc::SYS_inotify_add_watch,
        295 => libc::SYS_openat,
        296 => libc::SYS_mkdirat,
        297 => libc::SYS_mknodat,
        298 => libc::SYS_fchownat,
        300 => libc::SYS_newfstatat,
        301 => libc::SYS_unlinkat,
        302 => libc::SYS_renameat,
        303 => libc::SYS_linkat,
        304 => libc::SYS_symlinkat,
        305 => libc::SYS_readlinkat,
        306 => libc::SYS_fchmodat,
        307 => libc::SYS_faccessat,
        320 | 412 => libc::SYS_utimensat,
        353 => libc::SYS_renameat2,
        358 => libc::SYS_execveat,
        383 => libc::SYS_statx,
        FIRST_COMMON.. => number,
        _ => OTHER,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOW: &str = "0x3 0x2 0x0 0x0 0x0 0x0 0xffc4e0a0 0x8049020\n";

    #[test]
    fn only_the_calls_of_programs_of_32_bits_get_other_numbers() {
        let short = || Some([32_u32, 0xf7f0_0540].map(u32::to_ne_bytes).concat());
        for (theirs, ours) in [(55, libc::SYS_fcntl), (437, libc::SYS_openat2), (4, OTHER)] {
            assert_eq!(translate(format!("{theirs} {LOW}"), short), format!("{ours} {LOW}"));
        }
        let on_a_low_stack = format!("143 {LOW}");
        let own = || Some(std::fs::read("/proc/self/auxv").unwrap());
        assert_eq!(translate(on_a_low_stack.clone(), own), on_a_low_stack);
        for line in ["4 0x3 0x2 0x0 0x0 0x0 0x0 0x7ffc5e1b2c40 0x401020\n", "running\n"] {
            assert_eq!(translate(line.to_owned(), || panic!("it is not read")), line);
        }
    }
}
