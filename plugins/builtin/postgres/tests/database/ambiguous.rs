//! Error codes that both a message and a faulty statement can cause.

use dunlin_sdk::Connector;

use crate::server::{Server, assert_outcomes, assert_retry, batch};

#[test]
fn ambiguous_errors_reject_a_message_only_if_the_statement_works() {
    let server = Server::start();
    values_are_rejected(&server);
    faulty_statements_are_retried(&server);
    policies_reject_only_if_they_allow_other_rows(&server);
    failing_triggers_reject_only_if_they_pass_other_rows(&server);
}

fn values_are_rejected(server: &Server) {
    server.sql("CREATE EXTENSION ltree");
    server.define(
        "CREATE TYPE room AS ENUM ('hall');
         CREATE TABLE t (id serial, time timestamptz, room room, n integer, path ltree)",
    );
    for (columns, values, bad, code) in [
        (
            "room, n",
            "{topic.2}, round({payload}::numeric * 10)",
            "nan",
            "0A000",
        ),
        (
            "time, path",
            "{timestamp}, replace({payload}, '/', '.')::ltree",
            "a/b?",
            "42601",
        ),
        ("path", "{payload}", "a?", "42601"),
    ] {
        let mut connector =
            server.connector(&format!("INSERT INTO t ({columns}) VALUES ({values})"));
        assert_outcomes(connector.deliver(&batch([bad])), &[code]);
        assert_outcomes(
            connector.deliver(&batch([bad, "1", bad, "2", bad])),
            &[code, "done", code, "done", code],
        );
        assert_outcomes(connector.deliver(&batch([bad, bad])), &[code, code]);
    }
    assert_eq!(
        server.sql("SELECT string_agg(concat(n, path), ' ' ORDER BY id) FROM t"),
        "10 20 1 2 1 2"
    );
}

fn faulty_statements_are_retried(server: &Server) {
    server.define(
        "CREATE FUNCTION broken(n integer) RETURNS integer STRICT LANGUAGE plpgsql AS
         $$ BEGIN EXECUTE 'SELEC'; RETURN n; END $$",
    );
    for (statement, code) in [
        (
            "INSERT INTO t (path) VALUES (('?' || {payload})::ltree)",
            "42601",
        ),
        (
            "INSERT INTO t (n) VALUES ({payload}::numeric * 'nan')",
            "0A000",
        ),
        ("INSERT INTO t (n) VALUES (broken({payload}))", "42601"),
        // A row that the condition filters out doesn't show that the statement works.
        (
            "INSERT INTO t (n) SELECT broken({payload}) WHERE {payload} > 1",
            "42601",
        ),
    ] {
        let error = server.connector(statement).deliver(&batch(["1", "2"]));
        assert_retry(error.clone(), code);
        assert_retry(error, "sensors/hall");
    }
}

fn policies_reject_only_if_they_allow_other_rows(server: &Server) {
    for conflict in ["", "ON CONFLICT DO NOTHING"] {
        server.sql(
            "DROP TABLE t; CREATE TABLE t (n integer UNIQUE); GRANT INSERT ON t TO dunlin;
             ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY positive ON t WITH CHECK (n > 0)",
        );
        let mut connector =
            server.connector(&format!("INSERT INTO t VALUES ({{payload}}) {conflict}"));
        assert_outcomes(connector.deliver(&batch(["1", "-1"])), &["done", "42501"]);
        assert_outcomes(connector.deliver(&batch(["-2"])), &["42501"]);
        server.sql("DROP POLICY positive ON t");
        assert_retry(connector.deliver(&batch(["2", "3"])), "42501");
    }
}

fn failing_triggers_reject_only_if_they_pass_other_rows(server: &Server) {
    let fail_if = |condition: &str, code: &str| {
        server.sql(&format!(
            "ALTER SEQUENCE calls RESTART;
             CREATE OR REPLACE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS
             $$ BEGIN IF {condition} THEN RAISE USING ERRCODE = '{code}'; END IF; RETURN NEW; END $$;
             CREATE OR REPLACE TRIGGER guard AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION guard()"
        ));
    };
    server.sql("DROP TABLE t");
    server.define("CREATE TABLE t (n integer); CREATE SEQUENCE calls");
    let mut connector = server.connector("INSERT INTO t VALUES ({payload})");
    fail_if("NEW.n = 13", "38000");
    assert_outcomes(connector.deliver(&batch(["1"])), &["done"]);
    assert_outcomes(connector.deliver(&batch(["13"])), &["38000"]);

    // An outage ends, or starts, between the isolated rows.
    fail_if("nextval('calls') <= 2", "38000");
    assert_outcomes(connector.deliver(&batch(["2", "3"])), &["done"; 2]);
    fail_if("nextval('calls') <> 2", "38000");
    assert_retry(connector.deliver(&batch(["4", "5"])), "38000");

    // A missing table or privilege is never the fault of a message.
    for code in ["42P01", "42501"] {
        fail_if("NEW.n = 5", code);
        assert_retry(connector.deliver(&batch(["4", "5"])), code);
    }

    // The control row is a duplicate now, and doesn't reach the trigger.
    server.sql("ALTER TABLE t ADD UNIQUE (n)");
    fail_if("true", "38000");
    assert_retry(connector.deliver(&batch(["4"])), "38000");
    assert_eq!(server.sql("SELECT n FROM t ORDER BY n"), "1\n2\n3");
}
