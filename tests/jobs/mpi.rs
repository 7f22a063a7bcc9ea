//! `mfs run` as the launcher of MPI, as docs/MPI.md has it. With Open MPI.

use mfs_tests::Setup;

/// Where the document shows the launcher: lines that are indented, from this one on.
const FIRST_LINE: &str = "    #!/bin/sh\n";

/// Adds up pi in parts, and says where. It calls the library as a program in C would, which spares the headers.
const PI: &str = r#"
import ctypes as c, os
mpi = c.CDLL("libmpi.so.40", c.RTLD_GLOBAL)
world, double, add = (c.byref(c.c_char.in_dll(mpi, "ompi_mpi_" + name)) for name in ["comm_world", "double", "op_sum"])
rank, size, total, steps = c.c_int(), c.c_int(), c.c_double(), 100000
mpi.MPI_Init(None, None)
mpi.MPI_Comm_rank(world, c.byref(rank))
mpi.MPI_Comm_size(world, c.byref(size))
part = c.c_double(sum(4 / (1 + ((i + 0.5) / steps) ** 2) for i in range(rank.value, steps, size.value)) / steps)
mpi.MPI_Allreduce(c.byref(part), c.byref(total), 1, double, add, world)
os.write(1, b"%d %s %.6f\n" % (rank.value, os.readlink(b"/mfs/here"), total.value))
mpi.MPI_Finalize()
"#;

#[test]
#[ignore = "make test-long"]
fn processes_are_launched_as_by_ssh_and_speak_with_each_other() {
    let cluster = Setup::nodes(3).up();
    let n1 = cluster.node(1);
    let document = include_str!("../../docs/MPI.md");
    let at = document.find(FIRST_LINE).expect("the launcher is shown");
    let lines = document[at..].lines().map_while(|line| line.strip_prefix("    "));
    let launcher = lines.collect::<Vec<_>>().join("\n");
    n1.run(&format!(
        "mkdir -p /data; cat >/usr/local/bin/mfs-launch <<'EOF'\n{launcher}\nEOF\n\
         chmod 755 /usr/local/bin/mfs-launch; cat >/data/pi.py <<'EOF'\n{PI}\nEOF"
    ));
    let said = n1.run(
        "cd /data && timeout 300 mpirun --allow-run-as-root --mca plm_rsh_agent /usr/local/bin/mfs-launch \
         --mca mpi_yield_when_idle 1 --bind-to none -H n2:2,n3:2 -n 4 python3 pi.py >said && sort said",
    );
    assert_eq!(said, "0 n2 3.141593\n1 n2 3.141593\n2 n3 3.141593\n3 n3 3.141593");
}
