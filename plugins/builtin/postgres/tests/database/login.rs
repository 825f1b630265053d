//! Authentication, privileges, and other errors that an operator can fix.

use dunlin_sdk::Connector;
use serde_json::json;

use crate::server::{Server, assert_outcomes, assert_retry, attempt, batch};

const INSERT: &str = "INSERT INTO t (v) VALUES ({payload})";

#[test]
fn roles_that_may_only_insert_log_in_with_each_method() {
    let server = Server::start();
    server.define("CREATE TABLE t (v text); GRANT INSERT ON t TO PUBLIC");
    let deliver = |options| {
        server
            .connector_with(INSERT, &options)
            .deliver(&batch(["a"]))
    };
    for (user, password, encryption, group) in [
        ("plain", "secret", "scram-sha-256", "IN ROLE password_login"),
        ("hashed", "sécret", "md5", "IN ROLE md5_login"),
        (
            "normalised",
            "\u{2168}\u{ad}\u{a0}a\u{308}",
            "scram-sha-256",
            "",
        ),
        ("prohibited", "\u{2168}😀", "scram-sha-256", ""),
    ] {
        server.sql(&format!("SET password_encryption = '{encryption}'; CREATE ROLE {user} LOGIN PASSWORD '{password}' {group}"));
        assert_outcomes(
            deliver(json!({"user": user, "password": password, "deduplicate": false})),
            &["done"],
        );
        assert_retry(deliver(json!({"user": user, "password": "wrong"})), "28P01");
    }
    assert_retry(deliver(json!({"tls": true})), "doesn't support TLS");

    // The error contains the commands that fix it.
    let options = json!({"user": "plain", "password": "secret"});
    let error = deliver(options.clone()).unwrap_err();
    server.sql(error.split_once("or run: ").expect(&error).1);
    assert_outcomes(deliver(options), &["done"]);
    assert_eq!(server.sql("SELECT count(*) FROM t"), "5");
}

#[test]
fn errors_that_an_operator_can_fix_are_retried() {
    let server = Server::start();
    let mut connector = server.connector(INSERT);
    let mut messages = batch(["1", "x", "2"]);
    let failing = "CREATE OR REPLACE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN IF NEW.v = 2 THEN RAISE USING ERRCODE = TG_ARGV[0]; END IF; RETURN NEW; END $$;
        CREATE OR REPLACE TRIGGER fail BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fail";
    for (expected, next_step) in [
        ("42P01", "CREATE TABLE t (w integer)"),
        ("42703", "ALTER TABLE t RENAME w TO v"),
        (
            "42501",
            "GRANT INSERT ON t TO dunlin; ALTER ROLE dunlin SET default_transaction_read_only = on",
        ),
        (
            "read-only",
            &format!("ALTER ROLE dunlin RESET ALL; {failing}('disk_full')"),
        ),
        ("53100", &format!("{failing}('deadlock_detected')")),
        ("40P01", "DROP TRIGGER fail ON t"),
    ] {
        assert_retry(attempt(&mut connector, &mut messages), expected);
        server.sql(next_step);
    }
    assert_outcomes(
        attempt(&mut connector, &mut messages),
        &["done", "22P02", "done"],
    );

    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'dunlin'");
    server.wait_until("count(*) = 0 FROM pg_stat_activity WHERE usename = 'dunlin'");
    assert_outcomes(connector.deliver(&batch(["3"])), &["done"]);
    assert_eq!(server.sql("SELECT v FROM t ORDER BY v"), "1\n2\n3");
}
