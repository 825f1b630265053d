//! Temporary root directory with Dunlin's package, a real Mosquitto and a stand-in for systemctl.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_testkit::{Program, free_port, script};
use rustix::process::{getegid, geteuid};
use tempfile::TempDir;

use crate::broker::{dunlin_command, temp_dir};

/// Configuration file of the package before a migration.
pub const PACKAGED: &str = "# From the package.\n";
const UNITS: [&str; 3] = ["mosquitto.service", "dunlin.socket", "dunlin.service"];

/// Machine on which Mosquitto is enabled. Dropping it stops all brokers.
pub struct Machine {
    root: TempDir,
    /// Port of Mosquitto's first listener.
    pub port: String,
}

impl Machine {
    /// Creates the files of both packages, with Mosquitto's configuration like Debian's.
    pub fn new() -> Machine {
        let machine = Machine {
            root: temp_dir(),
            port: free_port().to_string(),
        };
        for directory in [
            "etc/dunlin",
            "etc/mosquitto/conf.d",
            "run/systemd/system",
            "run/units",
            "usr/bin",
            "var/lib/mosquitto",
        ] {
            fs::create_dir_all(machine.path(directory)).expect("a directory");
        }
        let (user, group) = (geteuid().as_raw(), getegid().as_raw());
        machine.write("etc/passwd", &format!("dunlin:x:{user}:{group}:::\n"));
        machine.write("etc/dunlin/dunlin.toml", PACKAGED);
        machine.write("etc/dunlin/users", "");
        let conf = format!(
            "user root\npid_file ROOT/run/mosquitto.pid\npersistence true\n\
             persistence_location ROOT/var/lib/mosquitto/\nlog_dest stderr\nlog_dest file ROOT/run/mosquitto.log\n\
             listener {} 127.0.0.1\nallow_anonymous true\ninclude_dir ROOT/etc/mosquitto/conf.d\n",
            machine.port
        );
        machine.write("etc/mosquitto/mosquitto.conf", &conf);
        symlink(script("systemctl"), machine.path("usr/bin/systemctl")).expect("a link");
        symlink(
            dunlin_command().get_program(),
            machine.path("usr/bin/dunlin"),
        )
        .expect("a link");
        machine.systemctl("enable", "mosquitto.service");
        machine
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    /// Writes a file. `ROOT` in the text stands for the root directory.
    pub fn write(&self, path: &str, text: &str) {
        let text = text.replace("ROOT", &self.root.path().to_string_lossy());
        fs::write(self.path(path), text).expect("a file");
    }

    pub fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Returns the contents of all files below a directory.
    pub fn files(&self, directory: impl AsRef<Path>) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(self.root.path().join(directory)).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                files.append(&mut self.files(path));
            } else {
                files.insert(path.clone(), fs::read(path).expect("a file"));
            }
        }
        files
    }

    pub fn systemctl(&self, action: &str, unit: &str) {
        Program::start(&mut self.systemctl_command(action, unit)).succeed();
    }

    fn systemctl_command(&self, action: &str, unit: &str) -> Command {
        let mut command = Command::new(self.path("usr/bin/systemctl"));
        command
            .args([action, unit])
            .env("DUNLIN__ADMIN__ADDRESS", "off");
        command
    }

    /// Returns the states of all units, such as `mosquitto.service.active`.
    pub fn units(&self) -> Vec<String> {
        let states = UNITS.map(|unit| ["enabled", "active"].map(|state| format!("{unit}.{state}")));
        let states = states.into_iter().flatten();
        states
            .filter(|state| self.path("run/units").join(state).exists())
            .collect()
    }

    /// Starts `dunlin import-mosquitto` with this option.
    pub fn import(&self, option: &str) -> Program {
        let mut command = dunlin_command();
        command.args(["import-mosquitto", option, "--root"]);
        Program::start(command.arg(self.root.path()))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for unit in UNITS {
            let _ = self.systemctl_command("stop", unit).status();
        }
    }
}
