//! PostgreSQL and Redis servers with TLS. Their certificates are valid for `localhost`, and issued by `ca.pem` in their
//! directories. PgBouncer has no TLS. Dropping a server stops it.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_testkit::{Program, input, installed, tls::Authority};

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
        process.line_with("ready to accept");
        Postgres {
            process,
            directory,
            port,
        }
    }

    /// Starts a standby that streams from this server.
    pub fn start_standby(&self, directory: &Path, port: u16) -> Self {
        let rule = "COPY (SELECT 'local replication all trust') TO PROGRAM 'cat >>pg_hba.conf'";
        self.sql_as("postgres", &format!("{rule}; SELECT pg_reload_conf()"));
        let mut backup = Command::new("pg_basebackup");
        backup.args([
            "-p",
            &self.port,
            "-U",
            "postgres",
            "-RN",
            "--checkpoint=fast",
        ]);
        backup.arg("-h").arg(&self.directory);
        Program::start(backup.arg("-D").arg(directory.join("data"))).succeed();
        let mut chown = Command::new("chown");
        chown.args(["-R", "--reference"]).arg(&self.directory);
        Program::start(chown.arg(directory)).succeed();
        Self::start(directory, port)
    }

    /// Starts PgBouncer in front of this server, with its default mode and pool size.
    pub fn start_pooler(&self, port: u16) -> Program {
        let settings = format!(
            "[databases]\ndunlin = host=127.0.0.1 port={}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_file = users.txt\n",
            self.port
        );
        fs::write(self.directory.join("pooler.ini"), settings).expect("a file");
        fs::write(self.directory.join("users.txt"), "\"dunlin\" \"dunlin\"\n").expect("a file");
        let mut pooler = Command::new(installed("pgbouncer/usr/sbin/pgbouncer"));
        if rustix::process::getuid().is_root() {
            pooler.args(["-u", "postgres"]);
        }
        let mut process = Program::start(pooler.arg("pooler.ini").current_dir(&self.directory));
        process.line_with("process up");
        process
    }

    /// Runs SQL as the role `dunlin`, and returns the rows.
    pub fn sql(&self, sql: &str) -> Vec<String> {
        self.sql_as("dunlin", sql)
    }

    /// Runs SQL in the database with the name of the role, and returns the rows.
    pub fn sql_as(&self, role: &str, sql: &str) -> Vec<String> {
        let mut psql = Command::new("psql");
        psql.arg("-h").arg(&self.directory);
        Program::start(psql.args(["-p", &self.port, "-U", role, "-XAtqc", sql])).succeed()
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
        Self::start_with(directory, port, "")
    }

    /// Starts a server with further options, which are separated by spaces.
    pub fn start_with(directory: &Path, port: u16, more: &str) -> Self {
        if !directory.join("ca.pem").exists() {
            let authority = Authority::new("authority");
            fs::write(directory.join("ca.pem"), authority.pem()).expect("a file");
            let identity = authority.issue(&["localhost"]);
            identity.write(directory, "server.pem", "server.key");
        }
        let options = format!(
            "--bind 127.0.0.1 --port 0 --tls-port {port} --tls-cert-file server.pem --tls-key-file server.key \
             --tls-auth-clients no --unixsocket socket --requirepass dunlin {more}"
        );
        // Debian's `redis-server` is a link to this program, which looks at its own name.
        let mut server = Command::new("redis-check-rdb");
        server.arg0("redis-server").args(options.split_whitespace());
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
