//! The plugins `auth-postgres` and `auth-redis` with real servers.

use std::path::Path;
use std::thread;
use std::time::Duration;

use dunlin_codec::ReasonCode::{
    self, BadUserNameOrPassword, NotAuthorized, ServerUnavailable, Success,
};
use dunlin_codec::{Connect, Property, Qos, Version, Will};
use dunlin_testkit::emqx::EmqxHash;
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, free_port, fresh, properties};
use rustix::process::Signal;

use crate::database_servers::{Postgres, Redis};
use crate::{outcome, plugin};

/// Hashes of `secret` with the default costs of mosquitto-go-auth, from Python's libraries.
const DEFAULT_HASHES: [&str; 4] = [
    "PBKDF2$sha512$100000$OZQ4GlQEYwijeVbllC6YHQ==$dU+SYUuua2xQN7LYh/XYrcCYtewlquc5sUQxffTw/WvE/UmIuRTLf4ox+07Wx8rGsTzLt0wX+2oXRDBIQ11lQQ==",
    "PBKDF2$sha256$100000$bqbcahBnTAyajdbb+9RyJw==$n6lfE2/UI+HhdmoUB/sOLLmud+RstSxhkFMgxdJDXm4=",
    "$argon2id$v=19$m=4096,t=3,p=2$lniJfGRDrUWMbxMycKuLQA$jjwjYpwFjHOpARwCsxOwS8fKL2HkIchSLj/SbQFOD/o",
    "$2a$10$0TvGgF8N.JePaApjaErxCuM8RAWV1SEmMkMlKyGHQXcCoaQcgb9hu",
];

/// Cheap hash of `secret` with the salt `salt`.
pub const HASH: &str = "PBKDF2$sha512$10$c2FsdA==$8e8nbMl8TkPmlA3KlrndPb8DwxTpKp4NmFv5nmErH6o=";

const QUERIES: &str = r#"
user = "dunlin"
salt_encoding = "utf-8"
user_query = "SELECT hash FROM users, pg_sleep(delay) WHERE name = $1 LIMIT 1"
superuser_query = "SELECT count(*) FROM users WHERE name = $1 AND name = 'admin'"
acl_query = "SELECT topic FROM acls WHERE name = $1 AND (rw = $2 OR rw = 3)"
tenant_query = "SELECT NULL FROM users WHERE name = $1"
"#;

pub const WAIT: Wait = Wait::seconds(60);

#[test]
fn users_from_postgres() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let server = Postgres::start(directory.path(), port);
    let hash = HASH.replace("c2FsdA==", "salt");
    server.sql(&format!(
        "CREATE TABLE users (name text PRIMARY KEY, hash text, delay int DEFAULT 0);
         CREATE TABLE acls (name text, topic text, rw int);
         INSERT INTO users VALUES ('alice', '{hash}'), ('admin', '{hash}'), ('bob', '{hash}'), ('null', NULL);
         INSERT INTO acls VALUES ('alice', 'news/#', 1), ('alice', '+/eu', 4), ('alice', 'up/%u/%c', 2), ('alice', 'chat', 3)"
    ));
    let with = |more: &str| {
        let settings = format!("{QUERIES}{more}\n[plugins.limits]\ndeadline = \"60s\"");
        config("auth-postgres", directory.path(), port, &settings)
    };
    let mut daemon = Daemon::start(&with("timeout_ms = 19000\nrecheck = 1"));
    let mut alice = check_rules(&daemon);
    for name in ["unknown", "null", "x' OR name = 'admin"] {
        assert_eq!(login(&daemon, name, "secret").1, BadUserNameOrPassword);
    }

    // The first login after a restart finds a closed connection.
    drop(server);
    let server = Postgres::start(directory.path(), port);
    assert_eq!(attempt(&daemon, "c", "alice", "secret").1, Success);

    drop(server);
    check_outage(&daemon, &mut alice);
    daemon.expect_log("cannot connect");
    let server = Postgres::start(directory.path(), port);
    assert_eq!(attempt(&daemon, "c", "alice", "secret").1, Success);

    check_removal(&daemon, &mut alice, || {
        server.sql("DELETE FROM users WHERE name = 'admin'");
    });

    daemon.configure(&with("ttl = 1"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    let (mut bob, reason) = login(&daemon, "bob", "secret");
    assert_eq!(reason, Success);
    server.sql("DELETE FROM users WHERE name = 'bob'");
    bob.expect_end(NotAuthorized);
    assert_eq!(login(&daemon, "bob", "secret").1, BadUserNameOrPassword);

    server.sql("UPDATE users SET delay = 3600");
    assert_eq!(
        attempt(&daemon, "c", "alice", "secret").1,
        ServerUnavailable
    );
    WAIT.until("the server to end the abandoned queries", || {
        server.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == ["0"]
    });
}

#[test]
fn users_from_redis() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let server = Redis::start(directory.path(), port);
    server.run(&format!(
        "MSET alice {HASH} bob {HASH} admin {HASH} admin:su true
         SADD alice:racls news/#
         SADD alice:rwacls chat
         SADD common:sacls +/eu chat
         SADD common:wacls up/%u/%c
         SAVE"
    ));
    let daemon = Daemon::start(&config("auth-redis", directory.path(), port, "recheck = 1"));
    let mut alice = check_rules(&daemon);
    for name in ["unknown", "alice:racls", "admin:su"] {
        assert_eq!(login(&daemon, name, "true").1, BadUserNameOrPassword);
    }

    server.process.signal("STOP");
    check_outage(&daemon, &mut alice);
    server.process.signal("CONT");
    for hash in DEFAULT_HASHES {
        server.run(&format!("SET bob {hash}"));
        assert_eq!(login(&daemon, "bob", "secret").1, Success, "{hash}");
        assert_eq!(login(&daemon, "bob", "wrong").1, BadUserNameOrPassword);
    }

    drop(server);
    check_outage(&daemon, &mut alice);
    let server = Redis::start(directory.path(), port);
    assert_eq!(login(&daemon, "bob", "secret").1, Success);
    check_removal(&daemon, &mut alice, || {
        server.run("DEL admin");
    });
}

#[test]
fn hashes_of_emqx_in_postgres() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let server = Postgres::start(directory.path(), port);
    server.sql(
        "CREATE TABLE mqtt_user (username text, password_hash bytea, salt text, is_superuser bool)",
    );
    let queries = r#"
        user = "dunlin"
        user_query = "SELECT is_superuser, salt, password_hash FROM mqtt_user WHERE username = $1 LIMIT 1"
        acl_query = "SELECT 'other' WHERE $1 = $1 AND $2 = $2"
    "#;
    let config = config("auth-postgres", directory.path(), port, queries);
    check_emqx_hashes(&config, |name, hash, salt, is_superuser| {
        server.sql(&format!(
            "INSERT INTO mqtt_user VALUES ('{name}', '{hash}', '{salt}', {is_superuser})"
        ));
    });
}

#[test]
fn hashes_of_emqx_in_redis() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let server = Redis::start(directory.path(), port);
    let config = config(
        "auth-redis",
        directory.path(),
        port,
        "user_key_pattern = \"mqtt_user:%u\"",
    );
    check_emqx_hashes(&config, |name, hash, salt, is_superuser| {
        let flag = u8::from(is_superuser);
        server.run(&format!(
            "HSET mqtt_user:{name} password_hash {hash} salt {salt} is_superuser {flag}"
        ));
    });

    server.run(&format!("HSET mqtt_user:old password {HASH}"));
    let daemon = Daemon::start(&format!("{config}\nrules = false"));
    let (mut client, _) = login(&daemon, "old", "secret");
    assert!(!outcome(&mut client, "chat").is_error());
}

/// Checks logins with each hash format. `store` gets the name, hash and salt of a user, and whether it is a superuser.
fn check_emqx_hashes(config: &str, store: impl Fn(&str, &str, &str, bool)) {
    let config = config.replace("failed_logins = 10", "failed_logins = 0");
    let config = config.replace(
        "[plugins.config]",
        "limits.deadline = \"60s\"\n[plugins.config]\ntimeout_ms = 19000",
    );
    let mut daemon = Daemon::start(&config);
    store("renewed", HASH, "unused", false);
    for (number, hash) in EmqxHash::all().iter().enumerate() {
        let name = format!("user-{number}");
        let is_superuser = number % 2 == 0;
        store(&name, hash.hash, hash.salt, is_superuser);
        if number == 0 {
            assert_eq!(login(&daemon, &name, "secret").1, BadUserNameOrPassword);
            daemon.expect_log("password_hash_algorithm");
        }
        let keys = hash
            .algorithm
            .iter()
            .map(|(key, value)| match value.parse::<u32>() {
                Ok(number) => format!("\npassword_hash_algorithm.{key} = {number}"),
                Err(_) => format!("\npassword_hash_algorithm.{key} = {value:?}"),
            });
        daemon.configure(&format!("{config}{}", String::from_iter(keys)));
        daemon.signal(Signal::HUP);
        daemon.expect_log("configuration reloaded");
        let (mut client, reason) = login(&daemon, &name, "secret");
        assert_eq!(reason, Success, "{:?}", hash.algorithm);
        assert_eq!(outcome(&mut client, "chat") != NotAuthorized, is_superuser);
        assert_eq!(login(&daemon, "renewed", "secret").1, Success);
        let mut guesses = vec![connect("guess", "renewed", HASH)];
        for wrong in hash.wrong_passwords() {
            guesses.push(connect("guess", &name, wrong));
        }
        for reason in daemon.ask_all(&guesses) {
            assert_eq!(reason, BadUserNameOrPassword, "{:?}", hash.algorithm);
        }
    }
    assert_eq!(login(&daemon, "unknown", "secret").1, BadUserNameOrPassword);
}

fn config(name: &str, directory: &Path, port: u16, more: &str) -> String {
    let settings = format!(
        r#"grants = {{ tcp = ["localhost:{port}"], crypto = true, random = true }}
        tls.authorities = [{:?}]
        [plugins.config]
        hosts = ["localhost:{port}"]
        password = "dunlin"
        cache.granted = 0
        {more}"#,
        directory.join("ca.pem")
    );
    let plugin = plugin(name, &settings);
    format!("access.allow_anonymous = true\nbans.failed_logins = 10{LISTENER}{plugin}")
}

/// Checks the rights of a user with rules, one without, and a superuser. Returns the client of the first.
fn check_rules(daemon: &Daemon) -> Client {
    assert_eq!(login(daemon, "alice", "wrong").1, BadUserNameOrPassword);
    let [mut alice, mut bob, mut admin] = ["alice", "bob", "admin"].map(|name| {
        let (client, reason) = login(daemon, name, "secret");
        assert_eq!(reason, Success, "{name}");
        client
    });
    assert_eq!(outcome(&mut bob, "chat"), NotAuthorized);
    assert!(!outcome(&mut alice, "chat").is_error());
    for topic in ["news/eu", "up/bob/of-alice", "up/alice/of-bob"] {
        assert_eq!(outcome(&mut alice, topic), NotAuthorized, "{topic}");
    }
    alice.subscribe("#", Qos::AtMostOnce);
    // The first topic lacks a rule for subscribing, and the second one for reading.
    for topic in ["news/us", "sport/eu", "news/eu", "chat"] {
        admin.publish(topic, b"x", Qos::AtLeastOnce);
    }
    alice.expect_message("news/eu", b"x");
    alice.expect_message("chat", b"x");
    alice
}

/// Checks that logins are refused, more often than bans and circuit breaker would allow, and that `alice` can go on.
fn check_outage(daemon: &Daemon, alice: &mut Client) {
    thread::scope(|scope| {
        for _ in 0..12 {
            let (stream, unique) = (daemon.dial(), fresh("c"));
            scope.spawn(move || {
                let (_, frame) = Client::request_over(stream, &connect(&unique, "alice", &unique));
                assert_eq!(frame.connack().reason, ServerUnavailable);
                assert!(!String::from_utf8_lossy(frame.bytes()).contains("localhost"));
            });
        }
    });
    // Only the checks of `alice` remain.
    let failures = || {
        let metrics = daemon.http("GET", "/metrics", "").1;
        let line = metrics.lines().find(|it| it.contains("failed_lookups"));
        line.and_then(|it| it.rsplit_once(' ')?.1.parse::<u64>().ok())
            .expect("a counter")
    };
    let before = failures();
    WAIT.until("a failed check of a connected user", || failures() > before);
    let state = daemon.http("GET", "/api/v1/plugins", "").1;
    assert!(state.contains(r#""breaker":"closed""#), "{state}");
    assert!(!outcome(alice, "up/alice/of-alice").is_error());
}

/// Checks that the removal of `admin` ends its connection and its session without a will, and that `alice` can go on.
fn check_removal(daemon: &Daemon, alice: &mut Client, remove: impl FnOnce()) {
    let will = Some(Will {
        topic: "chat",
        ..Will::default()
    });
    let expiry = properties(&[Property::SessionExpiryInterval(300)]);
    let mut admin = daemon.client_with(&Connect {
        will,
        properties: expiry.as_properties(),
        ..connect("removed", "admin", "secret")
    });
    admin.set_timeout(Duration::from_secs(60));
    remove();
    admin.expect_end(NotAuthorized);
    // The client ID is free again.
    daemon
        .client("removed")
        .publish("chat", b"later", Qos::AtLeastOnce);
    alice.expect_message("chat", b"later");
}

/// Logs in with the client ID `of-USER`. Tries again if the machine was too slow for the time limits.
pub fn login(daemon: &Daemon, user: &str, password: &str) -> (Client, ReasonCode) {
    WAIT.some("an answer from the database", || {
        let answer = attempt(daemon, &format!("of-{user}"), user, password);
        (answer.1 != ServerUnavailable).then_some(answer)
    })
}

pub fn attempt(
    daemon: &Daemon,
    client_id: &str,
    user: &str,
    password: &str,
) -> (Client, ReasonCode) {
    daemon.ask(&connect(client_id, user, password))
}

pub fn connect<'a>(client_id: &'a str, user: &'a str, password: &'a str) -> Connect<'a> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        username: Some(user),
        password: Some(password.as_bytes()),
        ..Connect::default()
    }
}
