//! `Orders`: signals for a job, and the words to stand still and to run on, on their way to the node that runs it. They
//! are numbered, as its input is: what is lost in a cut goes again, and nothing is done twice.

use std::collections::VecDeque;

use mfs_proto::v1;
use mfs_proto::v1::job_input::Kind as Input;

/// Most that are kept to be sent again. More are not on their way in the seconds until a cut is noticed.
const MOST_KEPT: usize = 256;

/// Those to one node.
#[derive(Debug, Default)]
pub(super) struct Orders {
    /// The number of the last.
    last: u64,
    /// Of the last that was sent, and not only kept while there was no way.
    sent: u64,
    /// The last ones: nobody has said that they have come.
    kept: VecDeque<v1::JobInput>,
    /// The node is about to say again that the job is stopped, as it was when it had had those up to this number.
    stopped_at: Option<u64>,
}

// === impl Orders ===

impl Orders {
    /// Those to a node that has had so many of an earlier daemon.
    pub(super) fn after(number: Option<u64>) -> Self {
        let last = number.unwrap_or(0);
        Self { last, sent: last, ..Self::default() }
    }

    /// What is to be sent for this now; nothing, if there is no way: what is numbered goes later.
    pub(super) fn put(&mut self, kind: Input, is_cut: bool) -> Option<v1::JobInput> {
        let is_numbered = matches!(kind, Input::Signal(_) | Input::Freeze(_) | Input::Thaw(_));
        let mut input = v1::JobInput { kind: Some(kind), number: 0 };
        if is_numbered {
            self.last = self.last.saturating_add(1);
            input.number = self.last;
            if self.kept.len() == MOST_KEPT {
                self.kept.pop_front();
            }
            self.kept.push_back(input.clone());
        }
        if is_cut {
            return None;
        }
        self.sent = self.last;
        Some(input)
    }

    /// What goes again when there is a way again: that node has all up to this number. One that does not look at
    /// numbers is told nothing twice.
    pub(super) fn missing(&mut self, number: Option<u64>) -> Vec<v1::JobInput> {
        let has = number.unwrap_or(self.sent);
        self.kept.retain(|input| input.number > has);
        self.sent = self.last;
        self.kept.iter().cloned().collect()
    }

    /// There is a way again, and the node has said how far it is.
    pub(super) fn resumed(&mut self, resumed: &v1::JobResumed) {
        self.stopped_at = resumed.number.filter(|_| resumed.is_stopped);
    }

    /// The node says that the job is stopped. Whether a SIGCONT is on its way that is later.
    pub(super) fn undo_stop(&mut self) -> bool {
        let Some(had) = self.stopped_at.take() else { return false };
        let continues = |input: &v1::JobInput| input.kind == Some(Input::Signal(libc::SIGCONT));
        self.kept.iter().any(|input| input.number > had && continues(input))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_that_is_said_again_is_undone_by_what_the_node_has_not_had() {
        for (has, is_stopped, is_undone) in [(0, true, true), (1, true, false), (0, false, false)] {
            let mut orders = Orders::default();
            orders.put(Input::Signal(libc::SIGCONT), false);
            orders.resumed(&v1::JobResumed { number: Some(has), is_stopped, ..Default::default() });
            assert_eq!(orders.undo_stop(), is_undone, "{has} {is_stopped}");
            assert!(!orders.undo_stop(), "the next is new");
        }
    }

    fn signals(inputs: &[v1::JobInput]) -> Vec<(i32, u64)> {
        let signal = |input: &v1::JobInput| match input.kind {
            Some(Input::Signal(signal)) => (signal, input.number),
            _ => panic!("{input:?}"),
        };
        inputs.iter().map(signal).collect()
    }

    #[test]
    fn what_has_not_come_goes_again_in_order() {
        let mut orders = Orders::default();
        for signal in 1..=4 {
            assert!(orders.put(Input::Signal(signal), signal == 4).is_some() != (signal == 4));
        }
        let heard = Input::Heard(v1::JobHeard::default());
        assert_eq!(orders.put(heard.clone(), false).map(|input| input.number), Some(0));
        assert_eq!(orders.put(heard, true), None);
        assert_eq!(signals(&orders.missing(Some(2))), [(3, 3), (4, 4)]);
        assert_eq!(signals(&orders.missing(Some(3))), [(4, 4)], "the way was cut again");
        assert!(orders.missing(Some(4)).is_empty());
    }

    #[test]
    fn who_does_not_look_at_numbers_hears_nothing_twice() {
        let mut orders = Orders::default();
        orders.put(Input::Signal(1), false);
        orders.put(Input::Signal(2), true);
        assert_eq!(signals(&orders.missing(None)), [(2, 2)]);
        assert!(orders.missing(None).is_empty());
    }

    #[test]
    fn a_daemon_that_begins_anew_counts_on() {
        let mut orders = Orders::after(Some(7));
        assert_eq!(orders.put(Input::Signal(1), true), None);
        assert_eq!(signals(&orders.missing(Some(7))), [(1, 8)]);
        // What a node says that nobody has sent does no harm here.
        let mut orders = Orders::after(Some(u64::MAX));
        assert!(orders.put(Input::Signal(1), false).is_some());
    }

    #[test]
    fn it_is_bounded_what_is_kept() {
        let mut orders = Orders::default();
        for _ in 0..1_000 {
            orders.put(Input::Signal(1), false);
        }
        let kept = orders.missing(Some(0));
        assert_eq!((kept.len(), kept[255].number), (MOST_KEPT, 1_000));
    }
}
