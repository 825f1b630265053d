//! Runs the compilers and package managers that build a plugin.

use std::process::Command;

use crate::error::{Result, bail};

/// Runs a program, which prints to the user's terminal. `install` tells the user how to install the program.
///
/// # Errors
/// The program cannot be started, or fails.
pub(super) fn run(command: &mut Command, install: &str) -> Result<()> {
    let status = command.status();
    let program = command.get_program().display();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => bail!("{program} failed ({status}), see the errors above"),
        Err(error) => bail!("cannot run {program}: {error}; {install}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_named_with_its_installation() {
        let error = run(&mut Command::new("no-such-compiler"), "install it").expect_err("missing");
        let error = error.to_string();
        assert!(
            error.starts_with("cannot run no-such-compiler: "),
            "{error}"
        );
        assert!(error.ends_with("; install it"), "{error}");
    }

    #[cfg(unix)]
    #[test]
    fn a_failed_program_points_to_its_own_errors() {
        assert_eq!(run(&mut Command::new("true"), "install it"), Ok(()));
        let error = run(&mut Command::new("false"), "install it").expect_err("it fails");
        assert_eq!(
            error.to_string(),
            "false failed (exit status: 1), see the errors above"
        );
    }
}
