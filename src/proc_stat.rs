//! `Stat`: what the kernel says of a process in one line, by fields without names.

use std::str::FromStr;

/// A line of `/proc/PID/stat`, or that of a thread (proc_pid_stat(5)). A field that is missing is `None`.
///
/// Numbers of processes are those of the pid namespace that `/proc` shows.
#[derive(Debug, Clone, Copy)]
pub struct Stat<'t> {
    before_name: &'t str,
    after_name: &'t str,
}

// === impl Stat ===

impl<'t> Stat<'t> {
    /// `None` if it has no name in brackets. That may hold anything, brackets too.
    pub fn parse(line: &'t str) -> Option<Self> {
        let (before_name, rest) = line.split_once(" (")?;
        Some(Self { before_name, after_name: rest.rsplit_once(')')?.1 })
    }

    /// Its own number.
    pub fn pid(self) -> Option<u32> {
        self.before_name.parse().ok()
    }

    /// A letter: `R` if it runs or waits for a processor, `T` if a signal has stopped it.
    pub fn state(self) -> Option<char> {
        self.field(3)
    }

    /// The number of its parent.
    pub fn parent(self) -> Option<u32> {
        self.field(4)
    }

    /// That of the process that has begun its session.
    pub fn session(self) -> Option<u32> {
        self.field(6)
    }

    /// Its time of processors, in clock ticks.
    pub fn ticks(self) -> Option<u64> {
        self.field::<u64>(14)?.checked_add(self.field(15)?)
    }

    /// That of its children that were waited for.
    pub fn ticks_of_children(self) -> Option<u64> {
        self.field::<u64>(16)?.checked_add(self.field(17)?)
    }

    /// How many its process has.
    pub fn threads(self) -> Option<u32> {
        self.field(20)
    }

    /// When it started, in clock ticks since boot.
    pub fn started(self) -> Option<u64> {
        self.field(22)
    }

    /// Its pages in memory.
    pub fn resident(self) -> Option<u64> {
        self.field(24)
    }

    /// Where it runs, or has run last.
    pub fn processor(self) -> Option<usize> {
        self.field(39)
    }

    /// By its number in the manual; the name is the second.
    fn field<T: FromStr>(self, number: usize) -> Option<T> {
        self.after_name.split_ascii_whitespace().nth(number - 3)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_those_of_the_manual_whatever_the_name() {
        let numbers: Vec<_> = (4..=52).map(|number| number.to_string()).collect();
        let line = format!("1 (a) S 7 (\n) R {}\n", numbers.join(" "));
        let stat = Stat::parse(&line).unwrap();
        assert_eq!((stat.state(), stat.processor()), (Some('R'), Some(39)));
        assert_eq!(
            [stat.pid(), stat.parent(), stat.session(), stat.threads()],
            [1, 4, 6, 20].map(Some)
        );
        let amounts = [stat.ticks(), stat.ticks_of_children(), stat.started(), stat.resident()];
        assert_eq!(amounts, [14 + 15, 16 + 17, 22, 24].map(Some));
    }

    #[test]
    fn what_is_cut_short_has_no_more_fields() {
        assert!(Stat::parse("1 (name").is_none());
        assert_eq!(Stat::parse("1 (name) S").unwrap().parent(), None);
    }
}
