//! `OwnChange`s: what this mount changes itself. From before the request is sent until it is answered what
//! it touches is not used, since others may see the change earlier than this mount; then the memory is
//! corrected by what is known of it, before the kernel is answered.

use std::sync::Arc;
use std::time::Duration;

use mfs::client::{Answered, Finality, Late};
use mfs::clock::since_boot;
use mfs::lease::{Ended, OwnChange, Touch};
use mfs::types::op::Entry;
use mfs::types::{Attr, FileId, FileName, InodeNo, Leases, RenameFlags};
use smallvec::SmallVec;

use super::deferred::KeptNames;
use super::directory::Name;
use super::memory::Memory;
use super::node::{NodeCache, Reached};
use super::permissions::Permissions;
use super::{Key, WriteBehind};

const ALL: Leases = Leases::ATTRIBUTES.union(Leases::DIRECTORY).union(Leases::HANDLE);
/// Of what loses its name.
const NAMED: Leases = ALL.union(Leases::PLACE);

/// A change under way. One that is dropped counts as made perhaps.
#[derive(Debug)]
#[must_use = "what it touches is not used until it is ended"]
pub struct Changing {
    node: Arc<NodeCache>,
    touches: Vec<Touch>,
    own: Option<OwnChange>,
    /// The directories whose names it changes, and by which ids they were reached.
    reached: Vec<(InodeNo, FileId)>,
    /// The file that it changes without touching any name of it.
    in_place: Option<InodeNo>,
    /// The files that it touches and that its request names by their names alone.
    known: Vec<(FileId, InodeNo)>,
    /// The file whose data it may change, beside what is written behind.
    data: Option<(Arc<WriteBehind>, Key)>,
}

// === impl Changing ===

impl Changing {
    /// Begins a change of attributes, and with `DIRECTORY` of names. Also without a connection: over the next one a question may
    /// be answered before it is made, and no session is asked for leases on account of its own change.
    pub fn begin(node: Arc<NodeCache>, touches: &[Touch]) -> Self {
        let own = (!touches.is_empty()).then(|| node.begin_change(touches));
        let touches = touches.to_vec();
        let (reached, known) = (Vec::new(), Vec::new());
        Self { node, touches, own, reached, in_place: None, known, data: None }
    }

    /// Begins a change of the data or the attributes of a file, which keeps its names.
    pub fn begin_in_place(node: Arc<NodeCache>, touch: Touch) -> Self {
        let mut change = Self::begin(node, &[touch]);
        change.in_place = Some(touch.0);
        change
    }

    /// Begins the removal, or with `made` the making, of a name: its directory changes, and what it names.
    pub fn begin_name(node: Arc<NodeCache>, parent: Reached<'_>, name: &FileName) -> Self {
        let victim = node.file_of(parent.home, name);
        let touched = victim.iter().map(|(_, ino)| (*ino, NAMED));
        let touches: Vec<_> = [(parent.home, ALL)].into_iter().chain(touched).collect();
        Self::begin(node, &touches).knowing(victim).reaching([parent])
    }

    /// Begins a change of a file that loses its name, and of nothing else.
    pub fn begin_unnaming(node: Arc<NodeCache>, file: InodeNo) -> Self {
        Self::begin(node, &[(file, NAMED)])
    }

    /// Begins the making of another name of `file`.
    pub fn begin_link(node: Arc<NodeCache>, parent: Reached<'_>, file: InodeNo) -> Self {
        let touches = [(parent.home, ALL), (file, Leases::ATTRIBUTES)];
        Self::begin(node, &touches).reaching([parent])
    }

    /// Begins a renaming, of what is in the one directory to the other.
    pub fn begin_rename(
        node: Arc<NodeCache>,
        from: (Reached<'_>, &FileName),
        to: (Reached<'_>, &FileName),
    ) -> Self {
        let mut touches = vec![(from.0.home, ALL)];
        if to.0.home != from.0.home {
            touches.push((to.0.home, ALL));
        }
        let named = [from, to].into_iter();
        let named = named.filter_map(|(parent, name)| node.file_of(parent.home, name));
        let named: Vec<_> = named.collect();
        for (_, ino) in &named {
            if !touches.iter().any(|(known, _)| known == ino) {
                touches.push((*ino, NAMED));
            }
        }
        Self::begin(node, &touches).knowing(named).reaching([from.0, to.0])
    }

    /// It may change the data of this file: what was seen of that is forgotten now, and again when it is done.
    pub(in crate::fs) fn of_data(mut self, behind: &Arc<WriteBehind>, file: Key) -> Self {
        behind.changes(file);
        self.data = Some((Arc::clone(behind), file));
        self
    }

    /// The files that the request names by their names alone, and of which nothing is used until it is answered.
    pub fn known(&self) -> Vec<FileId> {
        self.known.iter().map(|(file, _)| file.clone()).collect()
    }

    /// The number of the last of them.
    pub fn victim(&self) -> Option<InodeNo> {
        self.known.last().map(|(_, ino)| *ino)
    }

    fn reaching<const N: usize>(mut self, directories: [Reached<'_>; N]) -> Self {
        self.reached = directories.map(|at| (at.home, at.file.clone())).into();
        self
    }

    fn knowing(mut self, files: impl IntoIterator<Item = (FileId, InodeNo)>) -> Self {
        self.known = files.into_iter().collect();
        self
    }

    /// Ends a change of data, or of anything that is to be read again.
    pub fn end<T>(self, now: Duration, answer: &Answered<T>) {
        self.finish(now, answer, Leases::empty(), &[], |_, _| {});
    }

    /// Ends a change that was answered with the attributes after it.
    pub fn end_attr(self, now: Duration, answer: &Answered<Attr>) {
        let Ok(attr) = &answer.result else { return self.end(now, answer) };
        let grants = [(attr.ino, answer.leases & Leases::ATTRIBUTES)];
        self.finish(now, answer, Leases::empty(), &grants, |memory, ended| {
            if !ended.granted[0].is_empty() {
                memory.set_attr(attr);
            }
        });
    }

    /// Ends the making of a name.
    pub fn end_made(
        self,
        now: Duration,
        parent: InodeNo,
        name: &FileName,
        answer: &Answered<Entry>,
    ) {
        let Ok(entry) = &answer.result else { return self.end_refused(now, answer) };
        let leases = answer.leases;
        // The file first: with it the attributes are stored if they are granted.
        let names = Leases::DIRECTORY | (leases & Leases::WRITE_BEHIND);
        let made = if leases.contains(Leases::EMPTY) { names } else { Leases::empty() };
        let grants = [
            (entry.attr.ino, leases & Leases::ATTRIBUTES),
            (parent, leases & Leases::DIRECTORY),
            (entry.attr.ino, made),
            self.behind(now, parent, answer),
        ];
        if made.contains(Leases::WRITE_BEHIND) {
            let kept = KeptNames::new(&entry.file, now);
            self.node.with(|inner| inner.kept_names.insert(entry.attr.ino, kept));
        }
        let reached = self.reached.first().map(|(_, file)| file.clone());
        self.finish(now, answer, Leases::DIRECTORY, &grants, |memory, ended| {
            let kept = has_kept_names(ended, parent);
            if kept {
                memory.change_name(parent, name, Name::Unknown);
            }
            if kept || !ended.granted[1].is_empty() {
                memory.set_name(parent, name, Some(entry));
            }
            if !ended.granted[0].is_empty() {
                memory.set_attr(&entry.attr);
                // Where others make names too, this is all that the name rests on.
                if let Some(reached) = &reached {
                    memory.set_lasting(parent, reached, &[(name, entry)]);
                }
            }
            if !ended.granted[2].is_empty() {
                memory.reach(entry.attr.ino, &entry.file);
                memory.set_empty(entry.attr.ino);
            }
        });
    }

    /// Ends the removal of a name.
    pub fn end_removed(
        self,
        now: Duration,
        parent: InodeNo,
        name: &FileName,
        answer: &Answered<()>,
    ) {
        if answer.result.is_err() {
            return self.end_refused(now, answer);
        }
        let grants = [(parent, answer.leases & Leases::DIRECTORY)];
        self.finish(now, answer, Leases::DIRECTORY, &grants, |memory, ended| {
            if has_kept_names(ended, parent) {
                memory.change_name(parent, name, Name::Absent);
            }
            if !ended.granted[0].is_empty() {
                memory.set_name(parent, name, None);
            }
        });
    }

    /// Ends a renaming.
    pub fn end_renamed(
        self,
        now: Duration,
        from: (InodeNo, &FileName),
        to: (InodeNo, &FileName),
        flags: RenameFlags,
        answer: &Answered<()>,
    ) {
        if answer.result.is_err() {
            return self.end_refused(now, answer);
        }
        // The home tells the attributes of what has the new name now.
        let arrived = self.known.iter().find_map(|(file, ino)| {
            let attr = answer.changed.iter().find(|attr| attr.ino == *ino)?;
            Some((self.reached.last()?.1.clone(), Entry { file: file.clone(), attr: attr.clone() }))
        });
        self.finish(now, answer, Leases::DIRECTORY, &[], |memory, ended| {
            let kept = |parent| has_kept_names(ended, parent);
            let name = |memory: &mut Memory, (parent, name): (InodeNo, &FileName)| {
                kept(parent).then(|| memory.name(parent, name)).flatten().unwrap_or(Name::Unknown)
            };
            let (moved, replaced) = (name(memory, from), name(memory, to));
            let left = if flags.contains(RenameFlags::EXCHANGE) {
                replaced
            } else if flags.contains(RenameFlags::WHITEOUT) || !differ(&moved, &replaced) {
                // Two names of one file stay as they are (rename(2)).
                Name::Unknown
            } else {
                Name::Absent
            };
            if kept(from.0) {
                memory.change_name(from.0, from.1, left);
            }
            if kept(to.0) {
                memory.change_name(to.0, to.1, moved);
            }
            if let Some((reached, entry)) = &arrived {
                memory.set_lasting(to.0, reached, &[(to.1, entry)]);
            }
        });
    }

    /// The lease to make the next files in its directory later, if the answer grants that.
    fn behind<T>(&self, now: Duration, parent: InodeNo, answer: &Answered<T>) -> Touch {
        let is_granted = answer.leases.contains(Leases::NAMES_BEHIND);
        let Some((_, file)) = self.reached.first().filter(|_| is_granted) else {
            return (parent, Leases::empty());
        };
        self.node.with(|inner| inner.kept_names.insert(parent, KeptNames::to_make(file, now)));
        (parent, Leases::WRITE_BEHIND)
    }

    /// Ends a change of names that was refused: they are as they were.
    fn end_refused<T>(self, now: Duration, answer: &Answered<T>) {
        self.finish(now, answer, Leases::DIRECTORY, &[], |_, _| {});
    }

    /// Ends a change that was given up, when its home has answered after all.
    fn end_late(self, late: Late) {
        self.node.with(|inner| {
            self.touches.iter().for_each(|(ino, leases)| inner.memory.drop_under(*ino, *leases));
        });
        if let Some((behind, file)) = &self.data {
            behind.gave_up(*file, late.clone());
        }
        tokio::spawn(async move {
            if late.is_done().await {
                self.finish(
                    since_boot(),
                    &Answered::without(Ok(())),
                    Leases::empty(),
                    &[],
                    |_, _| {},
                );
            }
        });
    }

    fn finish<T>(
        mut self,
        now: Duration,
        answer: &Answered<T>,
        corrects: Leases,
        grants: &[Touch],
        correct: impl FnOnce(&mut Memory, &Ended),
    ) {
        if let Finality::Late(late) = &answer.finality {
            return self.end_late(late.clone());
        }
        let Some(own) = self.own.take() else { return };
        let touches = std::mem::take(&mut self.touches);
        self.node.with(|inner| {
            if answer.finality == Finality::Unknown {
                touches.iter().for_each(|(ino, leases)| inner.memory.drop_under(*ino, *leases));
                return inner.leave_unknown(own);
            }
            // What else has changed comes behind what was answered.
            let granted = if answer.is_own { &[][..] } else { &answer.changed[..] };
            let changed = granted.iter().map(|attr| (attr.ino, Leases::ATTRIBUTES));
            let corrects = if answer.is_own { corrects | Leases::ATTRIBUTES } else { corrects };
            let all = grants.iter().copied().chain(changed);
            let all: Vec<Touch> = all.map(|(ino, l)| (ino, inner.with_place(l))).collect();
            let all = if inner.is_off() { &[] } else { &all[..] };
            let mut ended = inner.holder.end_change(now, own, corrects, all);
            ended.granted.iter_mut().for_each(|granted| *granted -= Leases::PLACE);
            // A directory keeps its name when names in it change, and a file when it is written. A recall meanwhile has ended
            // the tenure already.
            let named = self.reached.iter().map(|(ino, _)| *ino).chain(self.in_place);
            let tenure = |ino| Some((ino, inner.memory.tenure(ino)?));
            let tenures: SmallVec<[_; 2]> = named.filter_map(tenure).collect();
            for (ino, leases) in touches {
                let kept = ended.kept.iter().filter(|(kept, _)| *kept == ino);
                let kept = kept.fold(Leases::empty(), |all, (_, leases)| all | *leases);
                // Attributes come anew, or not at all.
                inner.memory.drop_under(ino, leases - (kept - Leases::ATTRIBUTES));
            }
            if inner.is_off() {
                return;
            }
            for (ino, file) in &self.reached {
                if inner.holder.holds(now, *ino, Leases::DIRECTORY) {
                    inner.memory.reach(*ino, file);
                }
                inner.memory.permissions(*ino).into_iter().for_each(Permissions::renew);
            }
            for (attr, granted) in answer.changed.iter().zip(&ended.granted[grants.len()..]) {
                if !granted.is_empty() {
                    inner.memory.set_attr(attr);
                }
            }
            for attr in answer.changed.iter().filter(|_| answer.is_own) {
                let is_kept =
                    |(ino, kept): &Touch| *ino == attr.ino && kept.contains(Leases::ATTRIBUTES);
                if ended.kept.iter().any(is_kept) {
                    inner.memory.set_attr(attr);
                }
            }
            correct(&mut inner.memory, &ended);
            tenures.into_iter().for_each(|(ino, tenure)| inner.memory.resume(ino, tenure));
        });
    }
}

/// Whether the names of a directory are leased after a change as before it. Its attributes may be without them.
fn has_kept_names(ended: &Ended, directory: InodeNo) -> bool {
    ended.kept.iter().any(|(ino, kept)| *ino == directory && kept.contains(Leases::DIRECTORY))
}

/// Whether a name that is moved over another is sure to be gone afterwards.
fn differ(moved: &Name, replaced: &Name) -> bool {
    match (moved, replaced) {
        (_, Name::Absent) => true,
        (Name::File(_, moved), Name::File(_, replaced)) => moved != replaced,
        _ => false,
    }
}

impl Drop for Changing {
    fn drop(&mut self) {
        if let Some(own) = self.own.take() {
            let touches = std::mem::take(&mut self.touches);
            self.node.with(|inner| {
                touches.iter().for_each(|(ino, leases)| inner.memory.drop_under(*ino, *leases));
                inner.leave_unknown(own);
            });
        }
        if let Some((behind, file)) = self.data.take() {
            behind.forget_seen(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use mfs::wire::features;

    use super::super::tests::{NOW, answer, at, begin, entry, found, name, node_with};
    use super::*;

    #[test]
    fn a_name_that_was_made_beside_others_outlasts_own_writes_and_nothing_else() {
        let made = entry(2, 0);
        let touch = (made.attr.ino, Leases::ATTRIBUTES);
        let in_place: fn(_, _) -> _ = Changing::begin_in_place;
        let unnaming: fn(_, Touch) -> _ = |node, (file, _)| Changing::begin_unnaming(node, file);
        for (change, is_recalled, nlink, expected) in [
            (in_place, false, 1, Some(Ok(2))),
            (in_place, true, 1, None),
            (in_place, false, 2, None),
            (unnaming, false, 1, None),
        ] {
            let node = node_with(features::UNDEFERRED);
            let making = Changing::begin_name(Arc::clone(&node), at(1), &name("f"));
            making.end_made(NOW, at(1).home, &name("f"), &answer(Ok(made.clone()), touch.1));
            assert_eq!(found(&node, "f"), Some(Ok(2)));
            let change = change(Arc::clone(&node), touch);
            if is_recalled {
                node.recall(NOW, &[touch]);
            }
            let after = Attr { nlink, ..made.attr.clone() };
            change.end_attr(NOW, &answer(Ok(after.clone()), touch.1));
            node.note_changed(NOW, node.stamp(), &after);
            assert_eq!(found(&node, "f"), expected, "{is_recalled} {nlink}");
        }
    }

    #[test]
    fn what_overtakes_a_change_that_began_without_a_connection_is_not_remembered() {
        let (node, old) = (node_with(0), entry(2, 0).attr);
        let ask =
            || node.note_attr(NOW, node.stamp(), &answer(Ok(old.clone()), Leases::ATTRIBUTES));
        node.lost();
        let write = Changing::begin(Arc::clone(&node), &[(old.ino, Leases::ATTRIBUTES)]);
        begin(&node, true, true);
        ask();
        write.end(NOW, &Answered::without(Ok(())));
        assert_eq!(node.attr_if_held(NOW, old.ino), None);
        ask();
        assert!(node.attr_if_held(NOW, old.ino).is_some());
    }
}
