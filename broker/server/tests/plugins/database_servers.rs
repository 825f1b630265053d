//! PostgreSQL and Redis servers with TLS. Their certificates are valid for `localhost`, and issued by `ca.pem` in their
//! directories. Dropping a server stops it.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_testkit::{Program, input, tls::Authority};

pub struct Postgres {
    process: Program,
    directory: PathBuf,
    port: String,
}

impl Postgres {
    pub fn start(directory: &Path, port: u16) -> Self {
        let (directory, port) = (directory.to_owned(), port.to_string());
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/servers/postgres");
        let options = [&port, "--tls", "-c", "fsync=off"];
        let mut process = Program::start(Command::new(script).arg(&directory).args(options));
        process.line_with("ready to accept connections");
        Postgres {
            process,
            directory,
            port,
        }
    }

    /// Runs SQL as the role `dunlin`, and returns the rows.
    pub fn sql(&self, sql: &str) -> Vec<String> {
        let mut psql = Command::new("psql");
        psql.arg("-h").arg(&self.directory);
        Program::start(psql.args(["-p", &self.port, "-U", "dunlin", "-XAtqc", sql])).succeed()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Unlike SIGKILL, this lets the server release its shared memory.
        self.process.signal("INT");
        self.process.line_with("database system is shut down");
    }
}

/// Server whose password is `dunlin`.
pub struct Redis {
    pub process: Program,
    socket: PathBuf,
}

impl Redis {
    pub fn start(directory: &Path, port: u16) -> Self {
        if !directory.join("ca.pem").exists() {
            let authority = Authority::new("authority");
            fs::write(directory.join("ca.pem"), authority.pem()).expect("a file");
            let identity = authority.issue(&["localhost"]);
            identity.write(directory, "server.pem", "server.key");
        }
        let options = format!(
            "--bind 127.0.0.1 --port 0 --tls-port {port} --tls-cert-file server.pem --tls-key-file server.key \
             --tls-auth-clients no --unixsocket socket --requirepass dunlin"
        );
        // Debian's `redis-server` is a link to this program, which looks at its own name.
        let mut server = Command::new("redis-check-rdb");
        server.arg0("redis-server").args(options.split(' '));
        let mut process = Program::start(server.current_dir(directory));
        process.line_with("Ready to accept connections");
        let socket = directory.join("socket");
        Redis { process, socket }
    }

    /// Runs one command per line in database 1.
    pub fn run(&self, commands: &str) {
        let mut client = Command::new("redis-cli");
        client.env("REDISCLI_AUTH", "dunlin").stdin(input(commands));
        let replies = Program::start(client.args(["-n", "1", "-s"]).arg(&self.socket)).succeed();
        assert!(!replies.concat().contains("ERR"), "{replies:?}");
    }
}
