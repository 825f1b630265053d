//! Nodes whose machine is suspended, or whose system clock is adjusted. A preloaded library shifts their clocks.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use dunlin_codec::{Packet, Qos, ReasonCode};
use dunlin_testkit::{Daemon, binary, free_port};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::nodes::{NO_FAILOVER, expect_voters, init_cluster, node};

/// Starts a broker, and returns it with the file that shifts its clocks.
pub fn start_shifted(toml: &str) -> (Daemon, File) {
    start_shifted_in(TempDir::new().expect("a directory"), toml, 0)
}

/// Starts a broker in a directory, with a system clock that is ahead by `shift_ms`.
pub fn start_shifted_in(directory: TempDir, toml: &str, shift_ms: i64) -> (Daemon, File) {
    let [library, path] = ["clocks.so", "shifts"].map(|name| directory.path().join(name));
    let built = Command::new("cc")
        .args(["-std=c23", "-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../tests/cluster/clocks.c"
        ))
        .arg("-ldl")
        .status();
    assert!(built.is_ok_and(|status| status.success()), "cc builds it");
    let shifts = File::create(&path).expect("a file");
    shifts
        .write_all_at(&shift_ms.to_ne_bytes(), 16)
        .expect("space for three numbers");
    let mut program = Command::new(binary());
    program.env("LD_PRELOAD", library).env("CLOCK_SHIFTS", path);
    (Daemon::within(program, directory, toml), shifts)
}

/// Three nodes. The clocks of the last one can be shifted.
struct Cluster {
    nodes: [Daemon; 3],
    shifts: File,
}

impl Cluster {
    fn start() -> Self {
        let (directory, token) = init_cluster();
        let port = free_port();
        let one = Daemon::prepared(directory, &node(port, NO_FAILOVER));
        let join = format!(
            "{NO_FAILOVER}cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n"
        );
        let two = Daemon::start(&node(0, &join));

        let (three, shifts) = start_shifted(&node(0, &join));
        expect_voters(&one, 3);
        let nodes = [one, two, three];
        Cluster { nodes, shifts }
    }

    /// Sets the milliseconds that are added to the monotonic clock, the boot clock and the system clock.
    fn shift_clocks(&self, shifts_ms: [i64; 3]) {
        let bytes = shifts_ms.map(i64::to_ne_bytes).concat();
        self.shifts.write_all_at(&bytes, 0).expect("a file");
    }

    /// Stops the last node until the others have marked it as down. `stopped` says which of the three clocks stand
    /// still meanwhile. Calls `before_resume` while the node is still stopped.
    fn suspend(&self, stopped: [bool; 3], before_resume: impl FnOnce()) {
        self.nodes[2].signal(Signal::STOP);
        // Threads need a moment to stop, and the monotonic clock must not go back for them.
        sleep(Duration::from_millis(500));
        let begin = Instant::now();
        self.nodes[0].expect_metric("cluster_members{state=\"down\"}", 1);
        before_resume();
        let missed_ms = begin.elapsed().as_millis() as i64;
        self.shift_clocks(stopped.map(|is_stopped| if is_stopped { -missed_ms } else { 0 }));
        self.nodes[2].signal(Signal::CONT);
    }
}

#[test]
fn a_resumed_machine_does_not_answer_a_client_that_another_node_has_taken_over() {
    // The boot clock counts a suspension by the kernel, but not one by a hypervisor.
    std::thread::scope(|scope| {
        for stopped in [[true, false, false], [true, true, false]] {
            scope.spawn(move || {
                let mut cluster = Cluster::start();
                let mut client = cluster.nodes[2].client("device");
                client.ping();
                cluster.suspend(stopped, || {
                    cluster.nodes[0].client("device").ping();
                    client.send(&Packet::Pingreq);
                });
                client.set_timeout(Duration::from_secs(30));
                // The DISCONNECT is the first packet: there is no PINGRESP.
                client.expect_end(ReasonCode::UseAnotherServer);
                cluster.nodes[2].expect_log("its machine was suspended or stalled");
                cluster.nodes[2].expect_status("/readyz", 200);
            });
        }
    });
}

#[test]
fn a_step_of_the_system_clock_disconnects_no_client() {
    let mut cluster = Cluster::start();
    let mut subscriber = cluster.nodes[0].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    let mut publisher = cluster.nodes[2].client("publisher");
    publisher.set_timeout(Duration::from_secs(30));
    for step_ms in [3_600_000, 0] {
        cluster.shift_clocks([0, 0, step_ms]);
        publisher.publish("t", b"x", Qos::AtLeastOnce);
        subscriber.expect_message("t", b"x");
    }
    cluster.nodes[2].expect_log("lease renewed, serving clients again");
    publisher.ping();
}
