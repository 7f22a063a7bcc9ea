//! What a line of `/proc/TID/syscall` says, and `/proc/TID/stack`. `compat` must know each call that this file names.

/// setxattrat to removexattrat.
const FIRST_XATTRAT: i64 = 463;
const LAST_XATTRAT: i64 = 466;

/// The number and the second argument in a line `72 0x3 0x25 0x7ffc 0x0 0x0 0x0 0x7ffc 0x7f1d`
/// (proc_pid_syscall(5)).
pub(super) fn system_call(line: &str) -> Option<(i64, u64)> {
    let mut words = line.split_whitespace();
    let number = words.next()?.parse().ok()?;
    let second = words.nth(1)?.strip_prefix("0x")?;
    Some((number, u64::from_str_radix(second, 16).ok()?))
}

/// Whether the system call in such a line is openat(2) without O_CREAT.
pub(super) fn opens_what_is_there(line: &str) -> bool {
    let flags = line.split_whitespace().nth(3).and_then(|word| word.strip_prefix("0x"));
    let flags = flags.and_then(|word| u64::from_str_radix(word, 16).ok());
    system_call(line).is_some_and(|(call, _)| call == libc::SYS_openat)
        && flags.is_some_and(|flags| flags & libc::O_CREAT as u64 == 0)
}

/// Whether the system call in such a line takes a path, and not a descriptor in place of it.
pub(super) fn names_a_path(line: &str) -> bool {
    const BY_PATH: [i64; 44] = [
        libc::SYS_open,
        libc::SYS_openat,
        libc::SYS_openat2,
        libc::SYS_creat,
        libc::SYS_stat,
        libc::SYS_lstat,
        libc::SYS_access,
        libc::SYS_faccessat,
        libc::SYS_faccessat2,
        libc::SYS_chmod,
        libc::SYS_fchmodat,
        libc::SYS_chown,
        libc::SYS_lchown,
        libc::SYS_truncate,
        libc::SYS_utime,
        libc::SYS_utimes,
        libc::SYS_chdir,
        libc::SYS_execve,
        libc::SYS_readlink,
        libc::SYS_readlinkat,
        libc::SYS_getxattr,
        libc::SYS_lgetxattr,
        libc::SYS_setxattr,
        libc::SYS_lsetxattr,
        libc::SYS_listxattr,
        libc::SYS_llistxattr,
        libc::SYS_removexattr,
        libc::SYS_lremovexattr,
        libc::SYS_link,
        libc::SYS_linkat,
        libc::SYS_rename,
        libc::SYS_renameat2,
        libc::SYS_unlink,
        libc::SYS_unlinkat,
        libc::SYS_rmdir,
        libc::SYS_mkdir,
        libc::SYS_mkdirat,
        libc::SYS_mknod,
        libc::SYS_mknodat,
        libc::SYS_symlink,
        libc::SYS_symlinkat,
        libc::SYS_renameat,
        libc::SYS_chroot,
        libc::SYS_statfs,
    ];
    let mut words = line.split_whitespace();
    let Some(number) = words.next().and_then(|word| word.parse().ok()) else { return false };
    let mut argument = |at| {
        let word = words.nth(at)?.strip_prefix("0x")?;
        u64::from_str_radix(word, 16).ok()
    };
    let is_path = |flags: Option<u64>| flags.is_some_and(|f| f & libc::AT_EMPTY_PATH as u64 == 0);
    match number {
        libc::SYS_newfstatat | libc::SYS_fchmodat2 => is_path(argument(3)),
        libc::SYS_statx | FIRST_XATTRAT..=LAST_XATTRAT => is_path(argument(2)),
        libc::SYS_fchownat | libc::SYS_execveat => is_path(argument(4)),
        libc::SYS_utimensat => argument(1).is_some_and(|path| path != 0),
        _ => BY_PATH.contains(&number),
    }
}

/// Whether such a line is of a thread that the kernel has made for io_uring(7). That shows the call of its maker, whatever it
/// does, and no program counter (arch/x86/kernel/process.c, `copy_thread`).
pub(super) fn is_of_worker(line: &str) -> bool {
    line.split_whitespace().next_back() == Some("0x0")
}

/// Whether the innermost operation of FUSE in a stack, with lines as `[<0>] fuse_permission+0x2a1/0x3e0 [fuse]`, is a check of permissions.
pub(super) fn checks_permissions(stack: &str) -> bool {
    let mut functions = stack.lines().filter_map(|line| line.split([' ', '+', '.']).nth(1));
    functions.find(|name| matches!(*name, "fuse_permission" | "fuse_getattr"))
        == Some("fuse_permission")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_of_permissions_is_told_from_a_look() {
        let stack = |name| {
            format!("[<0>] fuse_do_getattr+0xe1/0x200\n[<0>] {name}\n[<0>] vfs_statx+0x8a/0x160\n")
        };
        assert!(checks_permissions(&stack("fuse_permission+0x2a1/0x3e0")));
        assert!(checks_permissions(&stack("fuse_permission.cold+0x2/0x30 [fuse]")));
        assert!(!checks_permissions(&stack("fuse_getattr+0x4a/0xc0")));
        assert!(!checks_permissions(&stack("0xffffffff81234567")) && !checks_permissions(""));
    }

    #[test]
    fn a_system_call_is_read_with_its_command() {
        assert_eq!(system_call("72 0x3 0x25 0x7ffc 0x0 0x0 0x0 0x7ffc 0x7f1d\n"), Some((72, 0x25)));
        assert_eq!(system_call("running\n"), None);
        assert_eq!(system_call("-1 0x7ffc 0x7f1d\n").map(|(number, _)| number), Some(-1));
    }

    #[test]
    fn a_path_is_told_from_a_descriptor() {
        for (line, expected) in [
            ("262 0xffffff9c 0x7ffc 0x7ffd 0x100 0x0 0x0 0x7ffc 0x7f1d\n", true),
            ("262 0x3 0x7ffc 0x7ffd 0x1000 0x0 0x0 0x7ffc 0x7f1d\n", false),
            ("332 0x3 0x7ffc 0x1000 0xfff 0x7ffd 0x0 0x7ffc 0x7f1d\n", false),
            ("280 0x3 0x0 0x7ffd 0x0 0x0 0x0 0x7ffc 0x7f1d\n", false),
            ("5 0x3 0x7ffd 0x0 0x0 0x0 0x0 0x7ffc 0x7f1d\n", false),
            ("257 0xffffff9c 0x7ffc 0x0 0x0 0x0 0x0 0x7ffc 0x7f1d\n", true),
            ("83 0x7ffc 0x1ff 0x0 0x0 0x0 0x0 0x7ffc 0x7f1d\n", true),
            ("452 0xffffff9c 0x7ffc 0x1ff 0x100 0x0 0x0 0x7ffc 0x7f1d\n", true),
            ("464 0x3 0x0 0x1000 0x7ffc 0x7ffd 0x10 0x7ffc 0x7f1d\n", false),
            ("running\n", false),
        ] {
            assert_eq!(names_a_path(line), expected, "{line}");
        }
    }
}
