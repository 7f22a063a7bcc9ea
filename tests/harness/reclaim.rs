//! Tests that count on the kernel's page cache. A kernel may empty any part of that at any time, and some do though there is
//! memory enough (Documentation/admin-guide/mm/damon/reclaim.rst).

/// How often such a test is tried.
const ATTEMPTS: u32 = 4;

/// Runs `attempt`, which is to begin with nothing cached, and panics with its error. It is repeated only if the kernel has
/// reclaimed pages of files while it ran; what a mount has the kernel drop does not count as that.
#[track_caller]
pub fn despite_reclaim(mut attempt: impl FnMut() -> Result<(), String>) {
    for left in (0..ATTEMPTS).rev() {
        let before = reclaimed();
        let Err(error) = attempt() else { return };
        let pages = reclaimed() - before;
        assert!(pages > 0 && left > 0, "{error}; the kernel has reclaimed {pages} pages meanwhile");
        println!("once more, as the kernel has reclaimed {pages} pages: {error}");
    }
}

/// Pages of files, since the machine was started.
fn reclaimed() -> u64 {
    let counters = std::fs::read_to_string("/proc/vmstat").expect("/proc is mounted");
    let count = counters.lines().find_map(|line| line.strip_prefix("pgsteal_file "));
    count.and_then(|count| count.parse().ok()).expect("Linux counts them since 5.8")
}
