//! The plugins `auth-postgres` and `auth-redis` with replicas and connection poolers.

use std::path::Path;
use std::thread;

use dunlin_codec::ReasonCode::{self, BadUserNameOrPassword, ServerUnavailable, Success};
use dunlin_testkit::{Client, Daemon, LISTENER, free_port, fresh};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::database_servers::{Postgres, Redis};
use crate::database_users::{HASH, WAIT, attempt, connect, login};
use crate::{outcome, plugin};

const QUERY: &str = r#"
user = "dunlin"
timeout_ms = 19000
user_query = "SELECT hash FROM users, pg_sleep(0.05) WHERE name = $1"
"#;

#[test]
fn more_instances_than_pgbouncer_has_connections_all_log_in() {
    let directory = directory();
    let server = postgres(directory.path(), free_port());
    let port = free_port();
    let _pooler = server.start_pooler(port);
    let daemon = Daemon::start(&config("auth-postgres", &[port], QUERY));
    thread::scope(|scope| {
        for _ in 0..96 {
            let stream = daemon.dial();
            let client_id = fresh("c");
            scope.spawn(move || {
                let (_, frame) =
                    Client::request_over(stream, &connect(&client_id, "alice", "secret"));
                assert_eq!(frame.connack().reason, Success);
            });
        }
    });
    // PgBouncer resets each connection that returns to its pool. It may also have opened some that it never used.
    let taken = "SELECT query FROM pg_stat_activity WHERE client_port > 0 AND query NOT IN ('DISCARD ALL', '')";
    WAIT.until("all connections to return to the pool", || {
        server.sql(taken).is_empty()
    });
}

#[test]
fn direct_connections_to_postgres_end_when_idle() {
    let directory = directory();
    let port = free_port();
    let server = postgres(directory.path(), port);
    let daemon = Daemon::start(&config("auth-postgres", &[port], QUERY));
    let processes = || server.sql("SELECT pid FROM pg_stat_activity WHERE client_port > 0");
    WAIT.until("a reused connection", || {
        let before = processes();
        assert_eq!(reason(&daemon, "alice"), Success);
        before.len() == 1 && processes() == before
    });
    WAIT.until("the end of the connection", || processes().is_empty());
    assert_eq!(reason(&daemon, "alice"), Success);
}

#[test]
fn a_standby_decides_only_while_it_follows_its_primary() {
    let directories = [directory(), directory()];
    let primary = postgres(directories[0].path(), free_port());
    let port = free_port();
    let standby = primary.start_standby(directories[1].path(), port);
    let mut daemon = Daemon::start(&config("auth-postgres", &[port], QUERY));
    assert_eq!(login(&daemon, "alice", "secret").1, Success);

    standby.sql_as("postgres", "SELECT pg_wal_replay_pause()");
    assert_eq!(reason(&daemon, "alice"), ServerUnavailable);
    daemon.expect_log("follow its primary");
    standby.sql_as("postgres", "SELECT pg_wal_replay_resume()");
    assert_eq!(reason(&daemon, "alice"), Success);

    drop(primary);
    WAIT.until("a refusal", || {
        reason(&daemon, "alice") == ServerUnavailable
    });
    standby.sql_as("postgres", "SELECT pg_promote()");
    assert_eq!(reason(&daemon, "alice"), Success);
}

#[test]
fn a_redis_replica_decides_only_while_it_follows_its_primary() {
    let directories = [directory(), directory()];
    let ports = [free_port(), free_port()];
    let primary = redis(
        directories[0].path(),
        ports[0],
        "--repl-diskless-sync-delay 0",
    );
    primary.run(&format!("MSET alice {HASH} alice:su true bob {HASH}"));
    let follow = format!("--replicaof 127.0.0.1 {}", ports[0]);
    let replica = redis(directories[1].path(), ports[1], &follow);

    // The replica lacks the password of its primary, so it stays empty.
    let mut daemon = Daemon::start(&config("auth-redis", &[ports[1], ports[0]], "recheck = 1"));
    let (mut alice, accepted) = login(&daemon, "alice", "secret");
    assert_eq!(accepted, Success);
    reload(&mut daemon, &ports[1..], "recheck = 1");
    daemon.expect_log("cannot check the login");
    assert!(!outcome(&mut alice, "chat").is_error());
    assert_eq!(reason(&daemon, "bob"), ServerUnavailable);
    drop(alice);
    replica.run("CONFIG SET masterauth dunlin");
    assert_eq!(login(&daemon, "bob", "secret").1, Success);

    reload(&mut daemon, &ports, "timeout_ms = 3000");
    assert_eq!(login(&daemon, "bob", "secret").1, Success);
    primary.process.signal("STOP");
    assert_eq!(reason(&daemon, "bob"), Success);
    primary.process.signal("CONT");

    replica.run("CONFIG SET masterauth wrong\nCLIENT KILL TYPE master");
    primary.run("RENAME bob carol");
    assert_eq!(login(&daemon, "bob", "secret").1, BadUserNameOrPassword);
    assert_eq!(login(&daemon, "carol", "secret").1, Success);

    for server in [&primary, &replica] {
        server.run("ACL SETUSER reader on >dunlin ~* +get +smembers +select");
    }
    reload(&mut daemon, &[ports[1], ports[0]], "user = \"reader\"");
    assert_eq!(login(&daemon, "bob", "secret").1, BadUserNameOrPassword);
    daemon.expect_log("allow the command INFO");

    reload(&mut daemon, &ports[1..], "check_replicas = false");
    assert_eq!(login(&daemon, "bob", "secret").1, Success);
}

#[test]
fn redis_cluster_is_named_as_the_cause() {
    let directory = directory();
    let port = free_port();
    let options = format!("--cluster-enabled yes --cluster-port {}", free_port());
    let _server = redis(directory.path(), port, &options);
    let mut daemon = Daemon::start(&config("auth-redis", &[port], "timeout_ms = 19000"));
    assert_eq!(reason(&daemon, "alice"), ServerUnavailable);
    daemon.expect_log("Redis Cluster is not supported");
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

/// Starts a server with the user `alice`, whose hash has the type `bytea`.
fn postgres(directory: &Path, port: u16) -> Postgres {
    let server = Postgres::start(directory, port);
    server.sql(&format!(
        "CREATE TABLE users AS SELECT 'alice' AS name, '{HASH}'::bytea AS hash"
    ));
    server
}

/// Starts a server without TLS.
fn redis(directory: &Path, port: u16, options: &str) -> Redis {
    Redis::start_with(directory, 0, &format!("--port {port} {options}"))
}

fn config(name: &str, ports: &[u16], more: &str) -> String {
    let hosts = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    let settings = format!(
        r#"grants = {{ tcp = {hosts:?}, crypto = true, random = true }}
        limits = {{ deadline = "60s", instances = 48 }}
        [plugins.config]
        hosts = {hosts:?}
        password = "dunlin"
        tls = false
        cache.granted = 0
        {more}"#
    );
    format!("{LISTENER}{}", plugin(name, &settings))
}

/// Changes the settings of `auth-redis`.
fn reload(daemon: &mut Daemon, ports: &[u16], more: &str) {
    daemon.configure(&config("auth-redis", ports, more));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
}

/// Returns the result of a single login with the right password.
fn reason(daemon: &Daemon, user: &str) -> ReasonCode {
    attempt(daemon, "c", user, "secret").1
}
