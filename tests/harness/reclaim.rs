//! Tests that count on the kernel's page cache. A kernel may empty any part of that at any time, and some do though there is
//! memory enough (Documentation/admin-guide/mm/damon/reclaim.rst).

/// How often such a test is tried.
const ATTEMPTS: u32 = 4;

/// Runs `attempt`, which is to begin with nothing cached, and panics with its error. It is repeated only if pages that the
/// kernel had reclaimed were needed again while it ran; those that a mount has had it drop do not count as that. The count is the
/// machine's, and where the kernel reclaims it nearly always rises: so this lets a fault pass that shows only now and then.
#[track_caller]
pub fn despite_reclaim(mut attempt: impl FnMut() -> Result<(), String>) {
    for left in (0..ATTEMPTS).rev() {
        let before = refaulted();
        let Err(error) = attempt() else { return };
        let pages = refaulted() - before;
        assert!(pages > 0 && left > 0, "{error}; {pages} reclaimed pages were needed meanwhile");
        println!("once more, as {pages} reclaimed pages were needed: {error}");
    }
}

/// Pages of files, since the machine was started (mm/workingset.c). `pgsteal_file` leaves out what DAMON takes.
fn refaulted() -> u64 {
    let counters = std::fs::read_to_string("/proc/vmstat").expect("/proc is mounted");
    let count = counters.lines().find_map(|line| line.strip_prefix("workingset_refault_file "));
    count.and_then(|count| count.parse().ok()).expect("Linux counts them since 5.9")
}
