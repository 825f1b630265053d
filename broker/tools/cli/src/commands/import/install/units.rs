//! Reads and changes the state of systemd units.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use super::layout::Layout;
use crate::error::{Context, Result, bail, format_err};

pub const MOSQUITTO: &str = "mosquitto.service";
pub const SERVICE: &str = "dunlin.service";
pub const SOCKET: &str = "dunlin.socket";

/// State of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitState {
    /// Whether the unit exists and is not masked.
    pub is_loaded: bool,
    /// Whether the unit starts at boot.
    pub is_enabled: bool,
    /// Whether the unit is running or starting.
    pub is_active: bool,
}

/// The running systemd.
pub struct Systemd {
    systemctl: PathBuf,
}

impl Systemd {
    /// Returns `None` if the machine was not booted with systemd.
    pub fn find(layout: &Layout) -> Option<Systemd> {
        let systemctl = if layout.targets_running_system() {
            "systemctl".into()
        } else {
            layout.path("/usr/bin/systemctl")
        };
        let is_booted = layout.path("/run/systemd/system").is_dir();
        is_booted.then_some(Systemd { systemctl })
    }

    /// Returns the state of a unit, which need not exist.
    pub fn state(&self, unit: &str) -> Result<UnitState> {
        self.run("show", unit).map(|output| parse_state(&output))
    }

    /// Disables and stops a unit, and waits until its processes have ended.
    pub fn turn_off(&self, unit: &str) -> Result<()> {
        let state = self.state(unit)?;
        if state.is_enabled {
            self.run("disable", unit)?;
        }
        if state.is_loaded || state.is_active {
            self.run("stop", unit)?;
        }
        // A failed unit would be listed as such, and its start limit could prevent the next start.
        if property_is_one_of(&self.run("show", unit)?, "ActiveState", &["failed"]) {
            self.run("reset-failed", unit)?;
        }
        Ok(())
    }

    /// Enables and starts a unit, and waits until it is ready.
    pub fn turn_on(&self, unit: &str) -> Result<()> {
        self.run("enable", unit)?;
        self.start(unit)
    }

    /// Returns a unit that was [turned off](Self::turn_off) to an earlier state.
    pub fn restore(&self, unit: &str, earlier: UnitState) -> Result<()> {
        // The unit is started even if it cannot be enabled, because clients are waiting for it.
        let started = earlier.is_active.then(|| self.start(unit));
        if earlier.is_enabled {
            self.run("enable", unit)?;
        }
        started.unwrap_or(Ok(()))
    }

    fn start(&self, unit: &str) -> Result<()> {
        self.run("start", unit)?;
        if !property_is_one_of(&self.run("show", unit)?, "ActiveState", &["active"]) {
            bail!("{unit} ended after its start; see `journalctl -u {unit}`");
        }
        Ok(())
    }

    fn run(&self, action: &str, unit: &str) -> Result<String> {
        let mut command = Command::new(&self.systemctl);
        let output = command.args([action, unit]).stdin(Stdio::null()).output();
        let output = output.context("cannot run systemctl")?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let error = String::from_utf8_lossy(&output.stderr);
        Err(format_err!(
            "`systemctl {action} {unit}` failed: {}",
            error.trim()
        ))
    }
}

fn parse_state(output: &str) -> UnitState {
    UnitState {
        is_loaded: property_is_one_of(output, "LoadState", &["loaded"]),
        is_enabled: property_is_one_of(output, "UnitFileState", &["enabled"]),
        is_active: property_is_one_of(
            output,
            "ActiveState",
            &["active", "activating", "reloading"],
        ),
    }
}

/// Whether a property in the output of `systemctl show` has one of the values.
fn property_is_one_of(output: &str, property: &str, values: &[&str]) -> bool {
    let mut pairs = output.lines().filter_map(|line| line.split_once('='));
    pairs.any(|(name, value)| name == property && values.contains(&value))
}
