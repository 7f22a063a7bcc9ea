//! What the parts of mfs take that make no system call: messages, leases, and the tables and caches of a mount.
//!
//! `make bench-parts`. Not a test: it judges nothing. The figures of one group belong beside each other: where they grow with
//! the number of files, cost grows faster than the work.

mod codec;
mod leases;
mod mount;
mod values;

use std::time::Duration;

use criterion::Criterion;

fn main() {
    // Each takes nanoseconds or microseconds.
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(200))
        .measurement_time(Duration::from_secs(1))
        .nresamples(10_000)
        .configure_from_args();
    codec::measure(&mut criterion);
    for files in [1_000, 100_000, 1_000_000] {
        leases::measure(&mut criterion, files);
        mount::measure_inodes(&mut criterion, files);
        mount::measure_cache(&mut criterion, files);
    }
    criterion.final_summary();
}
