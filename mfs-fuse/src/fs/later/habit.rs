//! `Habit`: whether a thread needs each new file at its home before it has written anything, as cp(1), stdio and sqlite do by their
//! fstat(2). To make his files later spares no message, and costs requests of the kernel, which may believe nothing of them.

/// After so many in a row it is his habit.
const IN_VAIN: u32 = 4;

/// Then one in as many as there were is made later all the same, and one in so many at least. He may have changed it, as git(1) does
/// when it is through with its settings.
const TRIED: u32 = 64;

/// That of one thread.
#[derive(Debug, Default)]
pub(super) struct Habit {
    /// How many were or would have been made later in vain, in a row.
    in_vain: u32,
    /// How many were not made later since.
    passed: u32,
}

// === impl Habit ===

impl Habit {
    /// Whether the file that he asks for now is to be made later.
    pub(super) const fn defers(&mut self) -> bool {
        if self.in_vain < IN_VAIN {
            return true;
        }
        self.passed = self.passed % self.in_vain + 1;
        self.passed == self.in_vain
    }

    /// Such a file goes home; `is_empty`: with nothing of what was done to it.
    pub(super) fn note(&mut self, is_empty: bool) {
        let in_vain = if is_empty { TRIED.min(self.in_vain + self.passed.max(1)) } else { 0 };
        *self = Self { in_vain, passed: 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 files of a thread are made later.
    fn deferred(habit: &mut Habit, is_empty: bool) -> usize {
        let files = (0..1_000).filter(|_| {
            habit.defers() && {
                habit.note(is_empty);
                true
            }
        });
        files.count()
    }

    #[test]
    fn few_are_made_later_in_vain_and_all_again_when_that_is_of_use() {
        let mut habit = Habit::default();
        assert_eq!(deferred(&mut habit, true), 22);
        assert!(deferred(&mut habit, false) > 1_000 - TRIED as usize);
        (0..5).for_each(|_| habit.note(true));
        assert_eq!(deferred(&mut habit, false), 996, "a short habit is soon over");
    }
}
