//! Named points in the code at which a test has this process killed, stopped, held or slowed, or its connection cut: what
//! that leaves behind is tried at each of them on purpose, and not by luck.
//!
//! They exist in builds with debug assertions only. A release build has no point, and no way to arm one.
//!
//! Which are armed is one text (`MFS_FAIL`, which `main` reads), such as `applied:Rename=kill` or
//! `send:Write@3=cut,recalled=stop`: the point, an operation if not any, the how manieth time it is reached,
//! and what happens then.

use std::fmt;
use std::str::FromStr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};

/// Where a process can be made to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    /// mfsd is about to execute an operation.
    Apply,
    /// mfsd has executed an operation, and told nobody.
    Applied,
    /// mfsd is about to hand an answer to the transport.
    Reply,
    /// The transport has taken an answer. It may have left the machine or not.
    Replied,
    /// mfsd is about to write down who may hold leases.
    Journal,
    /// mfsd has written down who may hold leases.
    Journaled,
    /// mfsd has been admitted to a cluster, and not written it down.
    Admitted,
    /// The caretaker has handed what it kept to the next mfsd, and is about to end.
    HandedOver,
    /// A mount is about to send a request.
    Send,
    /// A mount has handed a request to the transport.
    Sent,
    /// A mount has received a message, and not looked at it.
    Received,
    /// A mount has forgotten what a recall asks for, and has not said so.
    Recalled,
    /// A mount has found where a name leads to, and has not told the kernel.
    Found,
    /// A mount that is asked for attributes has no doubt about the names of the file, and has not looked whether it knows them. The
    /// operation is `Again` if that is no directory, and who asks has missed something.
    Undoubted,
    /// A mount is about to have the kernel drop pages.
    Drop,
    /// A mount is about to have the kernel ask again for attributes, on a thread of its own.
    Tell,
    /// A mount is about to tell the kernel of the names that it misses in a directory, on a thread of its own.
    Expire,
    /// A mount opens a file of its own to preload it, and is about to answer itself.
    Preload,
    /// A mount has taken a request for attributes; the operation is `Own` if one of its threads waits for those of a file.
    GetAttr,
    /// A mount has taken a request for the target of a symbolic link.
    ReadLink,
    /// A peer that stands still is about to be given up.
    GiveUp,
    /// A lease to keep back changes is about to be given back, since nobody uses it.
    Idle,
    /// The home of a job that moves is about to tell the new node to let it go.
    LetGo,
}

/// What happens at an armed point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// As `kill -9` does.
    Kill,
    /// As `kill -STOP` does: the process stands still until it is told to go on.
    Stop,
    /// This thread alone stands still until somebody has written to [`GO_ON`].
    Hold,
    /// This thread stands still for [`LAG`], as if it had lost its processor.
    Lag,
    /// The connection that the point is about breaks.
    Cut,
    /// What was about to be done is not, then or any later time.
    Skip,
}

/// A FIFO that a test has made.
const GO_ON: &str = "/run/mfs/go-on";

/// Longer than a message and a program's answer to it take.
const LAG: Duration = Duration::from_millis(100);

/// A point that is armed. It goes off once, unless it is skipped.
#[derive(Debug)]
struct Armed {
    point: Point,
    operation: Option<String>,
    /// How many times more it must be reached.
    left: AtomicU32,
    fate: Fate,
}

static ARMED: OnceLock<Vec<Armed>> = OnceLock::new();

/// Arms the points that a text names; once in a process. A release build takes no notice of it.
///
/// # Errors
/// A sentence, if the text is not understood.
pub fn arm(text: &str) -> Result<(), String> {
    if !cfg!(debug_assertions) {
        return Ok(());
    }
    let armed: Vec<Armed> = text.split(',').map(str::parse).collect::<Result<_, _>>()?;
    ARMED.set(armed).map_err(|_| "fail points are armed once".to_owned())
}

/// This point is reached in the course of an operation, whose name `operation` is; empty if of none.
pub fn reach(point: Point, operation: impl FnOnce() -> &'static str) {
    let _is_cut = cuts(point, operation); // no point but those of a connection is armed to be cut
}

/// Whether what is done at this point is to be left undone.
#[must_use]
pub fn skips(point: Point) -> bool {
    let is_meant = |armed: &Armed| armed.fate == Fate::Skip && armed.is_past(point);
    cfg!(debug_assertions) && ARMED.get().is_some_and(|armed| armed.iter().any(is_meant))
}

/// As [`reach`], at a point of a connection. Whether to cut it here.
#[must_use]
pub fn cuts(point: Point, operation: impl FnOnce() -> &'static str) -> bool {
    if !cfg!(debug_assertions) {
        return false;
    }
    let Some(armed) = ARMED.get() else { return false };
    let operation = operation();
    let mut is_cut = false;
    for armed in armed.iter().filter(|armed| armed.is_due(point, operation)) {
        tracing::warn!("fail point {point} of {operation:?}: {:?}", armed.fate);
        let signal = match armed.fate {
            Fate::Kill => Signal::KILL,
            Fate::Stop => Signal::STOP,
            Fate::Hold => {
                let _ = std::fs::read(GO_ON);
                continue;
            }
            Fate::Lag => {
                #[allow(clippy::disallowed_methods)] // to be late is its purpose
                std::thread::sleep(LAG);
                continue;
            }
            Fate::Skip => continue,
            Fate::Cut => {
                is_cut = true;
                continue;
            }
        };
        // A signal to the process itself is delivered before the call returns, unless it is forbidden.
        let _ = kill_process(getpid(), signal);
    }
    is_cut
}

// === impl Point ===

impl Point {
    const ALL: [Self; 23] = [
        Self::Apply,
        Self::Applied,
        Self::Reply,
        Self::Replied,
        Self::Journal,
        Self::Journaled,
        Self::Admitted,
        Self::HandedOver,
        Self::Send,
        Self::Sent,
        Self::Received,
        Self::Recalled,
        Self::Found,
        Self::Undoubted,
        Self::Drop,
        Self::Tell,
        Self::Expire,
        Self::Preload,
        Self::GetAttr,
        Self::ReadLink,
        Self::GiveUp,
        Self::Idle,
        Self::LetGo,
    ];

    /// Whether it is about what is done after a time, which can only be skipped.
    const fn is_of_time(self) -> bool {
        matches!(self, Self::GiveUp | Self::Idle)
    }

    /// Whether it is about one connection, which can be cut.
    const fn is_of_connection(self) -> bool {
        matches!(self, Self::Send | Self::Sent | Self::Received | Self::LetGo)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Apply => "apply",
            Self::Applied => "applied",
            Self::Reply => "reply",
            Self::Replied => "replied",
            Self::Journal => "journal",
            Self::Journaled => "journaled",
            Self::Admitted => "admitted",
            Self::HandedOver => "handed-over",
            Self::Send => "send",
            Self::Sent => "sent",
            Self::Received => "received",
            Self::Recalled => "recalled",
            Self::Found => "found",
            Self::Undoubted => "undoubted",
            Self::Drop => "drop",
            Self::Tell => "tell",
            Self::Expire => "expire",
            Self::Preload => "preload",
            Self::GetAttr => "getattr",
            Self::ReadLink => "readlink",
            Self::GiveUp => "give-up",
            Self::Idle => "idle",
            Self::LetGo => "let-go",
        })
    }
}

// === impl Armed ===

impl Armed {
    /// Counts a point that is reached, if it is this one. Whether this is the time.
    fn is_due(&self, point: Point, operation: &str) -> bool {
        let meant = self.operation.as_ref().is_none_or(|wanted| wanted == operation);
        self.point == point && meant && self.left.fetch_sub(1, Ordering::AcqRel) == 1
    }

    /// Counts it likewise. Whether this is the time, or a later one.
    fn is_past(&self, point: Point) -> bool {
        let count = |left: u32| (left > 1).then(|| left - 1);
        self.point == point
            && self.left.try_update(Ordering::AcqRel, Ordering::Acquire, count).is_err()
    }
}

impl FromStr for Armed {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("{text:?} is no fail point; write applied:Rename=kill or send@3=stop");
        let (place, fate) = text.split_once('=').ok_or_else(wrong)?;
        let (place, count) = place.split_once('@').unwrap_or((place, "1"));
        let (name, operation) = match place.split_once(':') {
            Some((name, operation)) => (name, Some(operation.to_owned())),
            None => (place, None),
        };
        let left = count.parse().ok().filter(|count| *count > 0).ok_or_else(wrong)?;
        let point = Point::ALL.into_iter().find(|point| point.to_string() == name);
        let point = point.ok_or_else(wrong)?;
        Ok(Self {
            point,
            operation,
            left: AtomicU32::new(left),
            fate: match fate {
                "skip" if point.is_of_time() => Fate::Skip,
                _ if point.is_of_time() => return Err(wrong()),
                "kill" => Fate::Kill,
                "stop" => Fate::Stop,
                "hold" => Fate::Hold,
                "lag" => Fate::Lag,
                "cut" if point.is_of_connection() => Fate::Cut,
                _ => return Err(wrong()),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_armed_point_goes_off_once_and_at_its_time() {
        let armed: Armed = "applied:Rename@2=kill".parse().unwrap();
        let reached = [
            (Point::Apply, "Rename"),
            (Point::Applied, "Unlink"),
            (Point::Applied, "Rename"),
            (Point::Applied, "Rename"),
            (Point::Applied, "Rename"),
        ];
        let due = reached.map(|(point, operation)| armed.is_due(point, operation));
        assert_eq!(due, [false, false, false, true, false]);
        let any: Armed = "recalled=stop".parse().unwrap();
        assert_eq!(any.fate, Fate::Stop);
        assert!(any.is_due(Point::Recalled, ""));
    }

    #[test]
    fn one_that_is_skipped_stays_so() {
        let armed: Armed = "idle@2=skip".parse().unwrap();
        let reached = [Point::GiveUp, Point::Idle, Point::Idle, Point::Idle, Point::GiveUp];
        assert_eq!(reached.map(|point| armed.is_past(point)), [false, false, true, true, false]);
    }

    #[test]
    fn what_means_no_point_is_refused() {
        for text in ["", "applied", "applied=", "no=kill", "send@0=kill", "send@x=kill", "=kill"] {
            assert!(text.parse::<Armed>().is_err(), "{text}");
        }
        for point in Point::ALL {
            let is_taken = |fate| format!("{point}={fate}").parse::<Armed>().is_ok();
            assert_eq!(is_taken("kill"), !point.is_of_time(), "{point}");
            assert_eq!(is_taken("skip"), point.is_of_time(), "{point}");
            assert_eq!(is_taken("cut"), point.is_of_connection(), "{point}");
        }
    }
}
