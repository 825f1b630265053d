//! A child process that tells the other nodes when this broker has exited, even if it was killed.
//!
//! The other nodes can then take over the clients of this broker at once instead of waiting for its lease to expire. If
//! the machine fails, or a container kills all its processes, the other nodes have to wait.

use std::io::{self, BufRead, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use dunlin_node::{Node, exit_notice};

/// Interval at which the broker checks whether the addresses of the other nodes have changed. The child process then
/// gets the new ones.
const UPDATE_INTERVAL: Duration = Duration::from_millis(300);
/// Number of times that the other nodes are notified of the exit, because datagrams can get lost.
const EXIT_DATAGRAM_REPETITIONS: u32 = 3;

/// Starts the child process that reports the exit of this broker, and keeps its list of node addresses up to date.
/// Returns only if the child process cannot be used.
pub async fn run_exit_notifier_process(node: Arc<Node>) {
    if let Err(error) = run_child(&node).await {
        tracing::debug!(%error, "cannot run the process that reports a crash to other nodes; they will notice a \
         crash later");
    }
}

async fn run_child(node: &Node) -> io::Result<()> {
    let Some(secret) = node.process_secret() else {
        return Ok(());
    };
    let mut child = start()?;
    // The child process notices the exit of this process by the end of its input.
    let mut input = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    input.write_all(&secret)?;
    let mut known = String::new();
    // The loop also wakes when the members change. Otherwise, a node that has just joined would not be notified of a
    // crash before the next check.
    while let (changed, Some(view)) = (node.members_changed(), node.periodic_view().await) {
        let members = view.state.members().map(|member| &member.node);
        let others = members.filter(|other| other.id != node.id());
        let addresses: Vec<_> = others.flat_map(|it| it.addresses.clone()).collect();
        let line = addresses.join(" ") + "\n";
        if line != known {
            input.write_all(line.as_bytes())?;
            known = line;
        }
        drop(view);
        tokio::select! {
            biased;
            () = changed => {}
            () = node.ticks().next_poll(UPDATE_INTERVAL) => {}
        }
    }
    // The input stays open, because a stopping node still needs its links to hand its sessions over.
    std::future::pending().await
}

fn start() -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("witness").stdin(Stdio::piped());
    // Don't let the child process keep the output open, because a program that reads the broker's output would wait for
    // it.
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// Implements `dunlin witness`: waits until its standard input ends because the broker has exited, then notifies the
/// node addresses in the last line.
///
/// # Errors
/// The input is incomplete, because the command was not started by a node.
pub fn run() -> io::Result<()> {
    let mut input = io::stdin().lock();
    let mut secret = exit_notice::ExitSecret::default();
    input.read_exact(&mut secret)?;
    let mut addresses = Vec::new();
    for line in input.lines() {
        addresses = line?.split(' ').map(str::to_owned).collect();
    }
    for _ in 0..EXIT_DATAGRAM_REPETITIONS {
        exit_notice::send(&secret, &addresses);
        std::thread::sleep(UPDATE_INTERVAL / 3);
    }
    Ok(())
}
