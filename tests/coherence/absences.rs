//! Names that the kernel misses without asking, in directories that nobody has changed for a second.

use rustix::io::Errno;

use super::actor::Actor;
use super::quiet::Quiet;
use super::stage::{Two, cases};
use super::sweeps::at_home;

cases! {
    EVERYWHERE:
        a_name_that_was_missed_is_there_however_it_has_come,
        a_name_that_was_missed_is_there_while_its_directory_is_changed_here;
    REMOTE:
        threads_that_were_sent_back_once_use_what_is_remembered_again;
}

/// A way to make a name.
type Make = fn(&Actor, &str) -> Result<(), Errno>;

/// Makes directories, and has `b` miss `x` in each.
fn missed_in(two: &Two<'_>, directories: &[String]) {
    two.maker().shell(&format!("mkdir {} && sleep 1.1", directories.join(" ")));
    for directory in directories.iter().chain(directories) {
        two.b.sees(Ok(()), |b| b.list(directory).map(drop));
        assert_eq!(two.b.access(&format!("{directory}/x")), Err(Errno::NOENT));
    }
}

fn a_name_that_was_missed_is_there_however_it_has_come(two: &Two<'_>) {
    let ways: [Make; 5] = [
        |a, name| a.put(name, b""),
        |a, name| a.mkdir(name),
        |a, name| a.symlink("../f", name),
        |a, name| a.link("f", name),
        |a, name| a.rename("g", name),
    ];
    two.given("f", b"");
    two.given("g", b"");
    let directories: Vec<_> = (0..=ways.len()).map(|number| number.to_string()).collect();
    missed_in(two, &directories);
    for (directory, make) in directories.iter().zip(ways) {
        let name = format!("{directory}/x");
        two.a.sees(Ok(()), |a| a.access("f"));
        make(&two.a, &name).unwrap();
        two.b.sees(Ok(()), |b| b.access(&name));
    }
    // No path leads through the directory that one stands in.
    two.b.chdir("5").unwrap();
    two.a.put("5/x", b"").unwrap();
    two.b.sees(Ok(()), |b| b.access("./x"));
}

/// Who makes a name keeps the directory locked, and the kernel cannot be told meanwhile.
fn a_name_that_was_missed_is_there_while_its_directory_is_changed_here(two: &Two<'_>) {
    let directories: Vec<_> = (0..20).map(|number| number.to_string()).collect();
    missed_in(two, &directories);
    let beside = two.beside_b();
    for directory in &directories {
        let name = format!("{directory}/x");
        let finds = |a: &Actor| {
            a.put(&name, b"").unwrap();
            beside.sees(Ok(()), |beside| beside.access(&name));
        };
        let changes = |b: &Actor| (0..3).try_for_each(|n| b.mkdir(&format!("{directory}/{n}")));
        assert_eq!(two.together(finds, changes), ((), Ok(())));
    }
}

/// They queue for the lock of the directory, so that the kernel cannot be told, and most are answered ESTALE once. While they count as
/// having missed something each rename takes six lookups; without a listing it would take two.
fn threads_that_were_sent_back_once_use_what_is_remembered_again(two: &Two<'_>) {
    at_home(two, "mkdir -p d/e && cd d/e && seq 0 799 | xargs touch && sleep 2.1");
    let program = "import concurrent.futures as futures, os; os.listdir('d/e'); os.path.exists('d/e/x')\n\
        rename = lambda name: os.rename(f'd/e/{name}', f'd/e/new-{name}')\n\
        list(futures.ThreadPoolExecutor(8).map(rename, range(800)))";
    let quiet = Quiet::mount(two);
    let sent = quiet.sent_by(|| drop(quiet.run(&format!("python3 -I -c \"{program}\""))));
    assert!(sent.get("Lookup").is_none_or(|lookups| *lookups < 2_000), "{sent:?}");
}
