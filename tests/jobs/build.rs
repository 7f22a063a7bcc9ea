//! A build that is spread over nodes, with its sources at home.

use std::collections::BTreeSet;
use std::time::Duration;

use mfs_tests::{Setup, eventually};

use super::lend::load;

/// Sources of a program of sixteen parts that are compiled apart, and its makefile. `$(ON)` stands before each
/// compilation; where it ran is noted.
const SOURCES: &str = r##"
mkdir -p /data/src && cd /data/src
for part in $(seq 16); do
    echo "#include \"sum.h\""
    echo "int part$part(int n) { int s = $part; for (int i = 0; i < n; i++) s = add(s, i % $part); return s; }"
done >all
for part in $(seq 16); do
    { echo '#include "sum.h"'; grep "part$part(" all; } >part$part.c
    echo "int part$part(int);" >>sum.h.new
done
{ echo 'static inline int add(int a, int b) { return a + b; }'; cat sum.h.new; } >sum.h
{
    echo '#include <stdio.h>'
    echo '#include "sum.h"'
    echo 'int main(void) { int s = 0;'
    for part in $(seq 16); do echo "s = add(s, part$part(1000));"; done
    echo 'printf("%d", s); return 0; }'
} >main.c
cat >Makefile <<'END'
objects = main.o $(patsubst %,part%.o,$(shell seq 16))
program: $(objects)
	cc -o $@ $(objects)
%.o: %.c sum.h
	$(ON) sh -c 'readlink /mfs/here >$*.where; exec cc -O1 -c -o $@ $<'
END
"##;

#[test]
#[ignore = "make test-long"]
fn a_build_is_spread_over_nodes_and_comes_out_as_at_home() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    n1.run(SOURCES);
    n1.run("cp -r /data/src /data/alone && make -C /data/alone -j2 ON= >/dev/null");
    // A node that has not been heard of gets no job, once another has.
    eventually("n1 knows all loads", Duration::from_secs(60), || {
        ["n2", "n3"].iter().all(|node| !load(n1, node).is_null())
    });
    n1.run("make -C /data/src -j8 ON='mfs run --' >/dev/null 2>&1");
    let sums =
        |place: &str| n1.run(&format!("cd /data/{place} && sha256sum *.o program && ./program"));
    assert_eq!(sums("src"), sums("alone"));
    let places = n1.run("cat /data/src/*.where");
    let nodes: BTreeSet<_> = places.lines().collect();
    assert_eq!(places.lines().count(), 17, "{places}");
    assert_eq!(nodes.len(), 3, "{places}");
    assert_eq!(
        n1.run("make -C /data/src ON=false"),
        n1.run("make -C /data/alone ON=false").replace("alone", "src")
    );
}
