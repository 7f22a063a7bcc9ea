//! What a daemon of mfs asks of the kernel for itself, before it has threads: descriptors, precedence, and to be spared.

use rustix::process::{Resource, Rlimit};

/// The priority of what serves files, as nice(2) gives it: well above ordinary load.
const NICENESS: i32 = -10;

/// As many descriptors as the system allows: each open file takes one. The soft limit is meant for programs that use
/// select(2).
pub fn raise_descriptor_limit() {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = rustix::process::setrlimit(Resource::Nofile, raised) {
        tracing::debug!(%error, "the limit on descriptors stays as it is");
    }
}

/// Comes before ordinary programs where processors are scarce: whoever uses a file of another node waits for a processor
/// on both of them several times, and a node at its limits must not be taken for dead. Holds for what this process
/// starts from now on, too, unless that says otherwise. A nice value that somebody has chosen stays.
pub fn take_precedence() {
    if rustix::process::getpriority_process(None) != Ok(0) {
        return;
    }
    if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
        return tracing::debug!(%error, "files are served at ordinary priority");
    }
    // Sessions share the processors with each other, and nice values count within one only (sched(7), "The autogroup
    // feature"). A session that was begun by somebody else is not this process's to raise.
    if leads_session()
        && let Err(error) = std::fs::write("/proc/self/autogroup", NICENESS.to_string())
    {
        tracing::debug!(%error, "the session has ordinary priority");
    }
}

/// Has the kernel kill other processes first where memory runs out (proc_pid_oom_score_adj(5)), as the unit of mfsd does for that.
/// A value that somebody has chosen to the same end stays.
pub fn ask_to_be_spared() {
    const SCORE: &str = "/proc/self/oom_score_adj";
    if crate::procfs::read(SCORE).is_ok_and(|score| !score.starts_with('-'))
        && let Err(error) = std::fs::write(SCORE, "-500")
    {
        tracing::debug!(%error, "without memory this process is killed as soon as any other");
    }
}

/// Whether this process has begun its session, by `/proc/self/stat` (proc_pid_stat(5)): getsid(2) gives 0 for a session from
/// outside this pid namespace, which is no process.
fn leads_session() -> bool {
    let stat = crate::procfs::read("/proc/self/stat").unwrap_or_default();
    crate::proc_stat::Stat::parse(&stat)
        .is_some_and(|stat| stat.session().is_some() && stat.session() == stat.pid())
}
