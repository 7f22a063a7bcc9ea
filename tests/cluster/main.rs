//! Clusters as their users meet them: nodes come, vanish, restart and are cut off, and the mounts stand it.
//!
//! Every test has a laboratory of its own, real processes and a real network; none is decided by a time.

mod absences;
mod addresses;
mod after_pause;
mod backing;
mod btrfs;
mod callers;
mod churn;
mod configuration;
mod crashes;
mod crowd;
mod cuts;
mod daemon_restart;
mod differential;
mod direct;
mod features;
mod figures;
mod forming;
mod frozen;
mod held;
mod images;
mod kept_locks;
mod kills;
mod lapses;
mod large_writes;
mod late_answers;
mod later;
mod links;
mod long_reads;
mod made_later;
mod mapped;
mod mounting;
mod name_space;
mod power_cut;
mod preloads;
mod recalls;
mod remembered;
mod requests;
mod shortcuts;
mod slow_disk;
mod slow_node;
mod stopped;
mod two_places;
mod unpassed;
mod unwritten;
