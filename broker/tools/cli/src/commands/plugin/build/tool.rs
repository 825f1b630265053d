//! Runs the compilers and package managers that build a plugin.

use std::process::{Command, Stdio};

use crate::error::{Result, bail, format_err};

/// Oldest release of a language that can build plugins.
pub(super) struct Requirement {
    pub language: &'static str,
    /// Leading numbers of the version, such as `1.27`.
    pub version: &'static str,
    /// Advice for users who lack this release.
    pub install: &'static str,
}

impl Requirement {
    /// Runs a command that prints the installed version, and compares that with the required one.
    ///
    /// # Errors
    /// The program is missing, fails, or is too old.
    pub fn check(&self, command: &mut Command) -> Result<()> {
        let output = command.stderr(Stdio::inherit()).output();
        let program = command.get_program().display();
        let problem = match output {
            Err(error) => format!("cannot run {program}: {error}"),
            Ok(output) if !output.status.success() => {
                format!("{program} failed ({}), see the errors above", output.status)
            }
            Ok(output) => {
                let printed = String::from_utf8_lossy(&output.stdout);
                if version_in(&printed) >= version_in(self.version) {
                    return Ok(());
                }
                format!("{program} reports `{}`", printed.trim())
            }
        };
        bail!(
            "the plugin needs {} {} or newer, but {problem}; {}",
            self.language,
            self.version,
            self.install
        )
    }
}

/// Runs a program, which prints to the user's terminal.
///
/// # Errors
/// The program cannot be started, or fails.
pub(super) fn run(command: &mut Command) -> Result<()> {
    let status = command.status();
    let program = command.get_program().display();
    let status = status.map_err(|error| format_err!("cannot run {program}: {error}"))?;
    if !status.success() {
        bail!("{program} failed ({status}), see the errors above");
    }
    Ok(())
}

/// Returns the numbers of the first version in a text.
fn version_in(text: &str) -> Vec<u32> {
    let mut words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    let version = words.find(|word| !word.is_empty()).unwrap_or_default();
    let numbers = version.split('.').map_while(|number| number.parse().ok());
    numbers.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GO: Requirement = Requirement {
        language: "Go",
        version: "1.27",
        install: "install it",
    };

    #[test]
    fn versions_are_found_in_the_output_of_each_tool() {
        for (printed, expected) in [
            ("rustc 1.100.1 (20ddd0171 2026-11-25)\n", &[1, 100, 1][..]),
            ("rustc 1.102.0-nightly", &[1, 102, 0]),
            ("go version go1.27rc1 linux/amd64\n", &[1, 27]),
            ("go version devel go1.28-0a1b2c linux/amd64", &[1, 28]),
            ("v26.15.1\r\n", &[26, 15, 1]),
            ("Python 3.15.0a1+", &[3, 15, 0]),
            ("", &[]),
        ] {
            assert_eq!(version_in(printed), expected, "{printed}");
        }
    }

    #[test]
    fn a_missing_program_is_named_with_its_installation() {
        let error = GO.check(&mut Command::new("no-such-go"));
        let error = error.expect_err("missing").to_string();
        let start = "the plugin needs Go 1.27 or newer, but cannot run no-such-go: ";
        assert!(error.starts_with(start), "{error}");
        assert!(error.ends_with("; install it"), "{error}");
    }

    #[cfg(unix)]
    #[test]
    fn only_older_versions_are_refused() {
        let check = |printed| GO.check(Command::new("echo").arg(printed));
        for printed in ["go1.27", "go1.27.5", "go1.100.0", "go2"] {
            assert_eq!(check(printed), Ok(()));
        }
        for printed in ["go1.26.8", "go1.9", "unknown"] {
            let expected = format!(
                "the plugin needs Go 1.27 or newer, but echo reports `{printed}`; install it"
            );
            assert_eq!(check(printed).expect_err(printed).to_string(), expected);
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_failed_program_points_to_its_own_errors() {
        assert_eq!(run(&mut Command::new("true")), Ok(()));
        let error = run(&mut Command::new("false")).expect_err("it fails");
        assert_eq!(
            error.to_string(),
            "false failed (exit status: 1), see the errors above"
        );
    }
}
