//! Commands that the tests share.

use std::process::Command;

use dunlin_testkit::{Daemon, Program, binary, input};

/// Starts `dunlin` in the directory of a broker. `line` is split at spaces.
pub fn run(broker: &Daemon, line: &str) -> Program {
    run_with_input(broker, line, "")
}

pub fn run_with_input(broker: &Daemon, line: &str, text: &str) -> Program {
    let mut command = Command::new(binary());
    command.current_dir(broker.file("")).args(line.split(' '));
    Program::start(command.stdin(input(text)))
}
