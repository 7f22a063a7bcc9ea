//! The lease engine, on both sides.

use criterion::Criterion;
use mfs::lease::{Event, Grantor, Holder, Terms};
use mfs::types::{Leases, SessionId};

use super::values::{NOW, TERM, ino, shuffled};

/// Grants, changes and looks where so many files are leased already.
pub(crate) fn measure(criterion: &mut Criterion, files: u64) {
    let (one, leases) = (SessionId::new(1).expect("not 0"), Leases::ATTRIBUTES);
    let terms = Terms { term: TERM, patience: TERM, files_per_session: usize::MAX };
    let mut grantor = Grantor::new(terms, None);
    grantor.step(NOW, Event::Attached(one));
    let mut holder = Holder::new();
    holder.begin(TERM);
    let _ = holder.extend(NOW, NOW);
    for number in 1..=files {
        let reading = grantor.begin_reading();
        grantor.grant(NOW, one, reading, None, &[(ino(number), leases)]);
        holder.grant(NOW, holder.stamp(), ino(number), leases);
    }
    let (mut next, mut change) = (shuffled(files), 0);
    criterion.bench_function(&format!("leases/grant again/{files}"), |bencher| {
        bencher.iter(|| {
            let reading = grantor.begin_reading();
            grantor.grant(NOW, one, reading, None, &[(ino(next()), leases)])
        });
    });
    criterion.bench_function(&format!("leases/admit a change and end it/{files}"), |bencher| {
        bencher.iter(|| {
            change += 1;
            let touches = vec![(ino(next()), leases)];
            grantor.step(NOW, Event::Change { id: change, session: Some(one), touches });
            grantor.step(NOW, Event::Done(change))
        });
    });
    criterion.bench_function(&format!("leases/is one held/{files}"), |bencher| {
        bencher.iter(|| assert!(holder.holds(NOW, ino(next()), leases)));
    });
}
