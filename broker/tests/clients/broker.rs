use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use dunlin_testkit::{Program, binary, input};
use tempfile::TempDir;

/// User name and password of a test user, for [`Broker::with_users`].
pub const ADA: (&str, &str) = ("ada", "Löve lace:1815");

/// Running `dunlin` process with its own temporary directory.
pub struct Broker {
    program: Program,
    addresses: Vec<SocketAddr>,
    directory: TempDir,
}

impl Broker {
    /// Starts a broker with an MQTT and a WebSocket listener, and no users.
    pub fn start() -> Broker {
        Broker::with_settings(temp_dir(), "")
    }

    /// Starts a broker that accepts only these users, with an MQTT and a WebSocket listener.
    pub fn with_users(users: &[(&str, &str)]) -> Broker {
        let directory = temp_dir();
        for (user, password) in users {
            passwd(&directory.path().join("users"), user, password);
        }
        let access = "access.allow_anonymous = false\naccess.password_file = \"users\"\n";
        Broker::with_settings(directory, access)
    }

    /// Starts a broker with an MQTT and a WebSocket listener. `settings` contains further TOML keys.
    pub fn with_settings(directory: TempDir, settings: &str) -> Broker {
        configure(&directory, settings);
        Broker::serve(directory, &["--config", "dunlin.toml"], 2)
    }

    /// Starts a broker like [`with_settings`](Self::with_settings), with the dashboard enabled. Also returns the
    /// dashboard's URL.
    pub fn with_dashboard(directory: TempDir, settings: &str) -> (Broker, String) {
        configure(&directory, settings);
        let mut command = dunlin_command();
        command
            .env("DUNLIN__ADMIN__ADDRESS", "127.0.0.1:0")
            .args(["serve", "--config", "dunlin.toml"])
            .current_dir(&directory);
        let mut program = Program::start(&mut command);
        let line = program.line_with("dashboard, metrics and API");
        let (_, url) = line.rsplit_once("url=").expect("a URL");
        let mut broker = Broker::listening(program, directory, 2);
        // The broker creates its admin token after it has opened its listeners.
        broker.program.line_with("ready for clients");
        (broker, url.to_owned())
    }

    /// Starts a broker with a complete configuration file. `listeners` is the number of listeners in it.
    pub fn with_config(directory: TempDir, toml: &str, listeners: usize) -> Broker {
        std::fs::write(directory.path().join("dunlin.toml"), toml).expect("a file");
        Broker::serve(directory, &["--config", "dunlin.toml"], listeners)
    }

    /// Runs `dunlin serve` with these arguments. `listeners` is the number of listeners to wait for.
    pub fn serve(directory: TempDir, arguments: &[&str], listeners: usize) -> Broker {
        let program = Program::start(
            dunlin_command()
                .arg("serve")
                .args(arguments)
                .current_dir(&directory),
        );
        Broker::listening(program, directory, listeners)
    }

    fn listening(mut program: Program, directory: TempDir, listeners: usize) -> Broker {
        let address = |line: String| {
            let quoted = line.split('"').nth(1);
            quoted
                .and_then(|address| address.parse().ok())
                .expect("an address")
        };
        let addresses = (0..listeners)
            .map(|_| address(program.line_with("listening address=")))
            .collect();
        Broker {
            program,
            addresses,
            directory,
        }
    }

    /// Returns the port of a listener by its index.
    pub fn port(&self, listener: usize) -> String {
        self.addresses[listener].port().to_string()
    }

    /// Returns the address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// Returns the admin token that the broker has created.
    pub fn admin_token(&self) -> String {
        let file = self.directory.path().join("dunlin-data/admin-token");
        let token = std::fs::read_to_string(file).expect("a token");
        token.trim_end().to_owned()
    }

    /// Stops the broker and returns its directory.
    pub fn stop(self) -> TempDir {
        self.program.signal("TERM");
        self.program.succeed();
        self.directory
    }

    /// Returns the process, to read its log or send signals.
    pub fn program(&mut self) -> &mut Program {
        &mut self.program
    }
}

fn configure(directory: &TempDir, settings: &str) {
    let listeners = "[[listeners]]\naddress = \"127.0.0.1:0\"\n\
         [[listeners]]\naddress = \"127.0.0.1:0\"\nprotocol = \"websockets\"\n";
    let toml = format!("{settings}\n{listeners}");
    std::fs::write(directory.path().join("dunlin.toml"), toml).expect("a file");
}

/// Returns a command for the `dunlin` binary, with the admin server disabled.
pub fn dunlin_command() -> Command {
    let mut command = Command::new(binary());
    command.env("DUNLIN__ADMIN__ADDRESS", "off");
    command
}

/// Sets a password with `dunlin passwd`.
pub fn passwd(file: &Path, user: &str, password: &str) {
    let mut command = dunlin_command();
    let command = command
        .arg("passwd")
        .arg(file)
        .args([user, "--password-stdin"]);
    Program::start(command.stdin(input(password))).succeed();
}

/// Creates a directory that is deleted after the test.
pub fn temp_dir() -> TempDir {
    TempDir::new().expect("a directory")
}
