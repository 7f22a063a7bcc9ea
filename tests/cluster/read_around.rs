//! How much is fetched for a mapping of an open for writing: little around a page here and there, much where most is wanted.

use mfs_tests::Setup;

/// Runs a program that has a file of 64 MiB mapped, each page of which begins with its number. The messages that read, and their mebibytes.
fn fetched(program: &str) -> (u64, u64) {
    let cluster = Setup::nodes(2).up();
    let [n1, n2] = [1, 2].map(|number| cluster.node(number));
    n2.run("seq -f %-4095.0f 0 16383 >/data/f");
    n1.run(&format!(
        "python3 -I -c \"import mmap, os, random
def mapped(flags): return mmap.mmap(os.open('/mfs/n2/data/f', flags), 0, prot=mmap.PROT_READ)
def load(m, pages): assert all(int(m[4096 * page:4096 * page + 9]) == page for page in pages)
{program}\""
    ));
    let bytes = n1.mount_figures()["mfs_client_read_bytes_total"].as_u64().expect("a count");
    (n1.sent("Read"), bytes >> 20)
}

#[test]
fn a_few_pages_take_a_quarter_of_a_mebibyte_each() {
    assert_eq!(fetched("load(mapped(os.O_RDWR), range(500, 16384, 2048))"), (8, 2));
}

/// They are 256 at least by what the kernel asks for.
#[test]
fn all_pages_in_sequence_take_few_messages() {
    let (messages, _) = fetched("load(mapped(os.O_RDWR), range(16384))");
    assert!(messages < 150, "{messages}");
}

/// They are 256 at least, too.
#[test]
fn all_pages_in_no_order_take_few_messages_too() {
    let pages = "random.Random(1).sample(range(16384), 16384)";
    let (messages, _) = fetched(&format!("load(mapped(os.O_RDWR), {pages})"));
    assert!(messages < 250, "{messages}");
}

#[test]
fn who_only_reads_after_that_has_more_read_around_a_page() {
    let (_, mebibytes) = fetched("m = mapped(os.O_RDWR); load(mapped(os.O_RDONLY), [8000])");
    assert!(mebibytes >= 1, "{mebibytes}");
}
