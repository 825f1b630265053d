//! Types, hostile payloads and invalid rows.

use dunlin_sdk::{Connector, connector::Metadata, mock};
use serde_json::json;

use crate::server::{Server, assert_outcomes, batch};

#[test]
fn values_fit_the_types_of_their_columns() {
    let server = Server::start();
    server.define(
        "CREATE DOMAIN moment AS timestamptz; CREATE DOMAIN recent AS moment; CREATE TYPE room AS ENUM ('hall');
         CREATE TABLE t (a timestamptz, b timestamp, c date, d bigint, e recent, f room, g numeric, h boolean,
                         i integer, j jsonb, k json, l timestamptz, m text[], n text)",
    );
    let mut connector = server.connector(
        "INSERT INTO t VALUES ({timestamp}, {timestamp}, {timestamp}, {timestamp}, {timestamp}, {topic.2}, {payload.n},
            {retain}, {payload.i|default:null}, {payload.j}, {payload.j}, {payload.t}, '{a,b}', 'in ' || {topic})",
    );
    let payloads = [
        r#"{"n": 0.10000000000000000001, "i": 7, "j": {"a":[1]}, "t": "2020-01-01T01:00:00+01:00"}"#,
        r#"{"n": "2", "j": "a\"b", "t": -0.5}"#,
        r#"{"n": null, "i": null, "j": null, "t": null}"#,
        r#"{"n": 1, "j": 1, "t": 1e300}"#,
        r#"{"n": 1, "j": 1, "t": -7e15}"#,
    ];
    assert_outcomes(
        connector.deliver(&batch(payloads)),
        &["done", "done", "done", "out of range", "22008"],
    );
    assert_eq!(
        server.sql("SELECT DISTINCT a, b, c, d, e = a, f, h, m, n FROM t"),
        "2026-01-01 00:00:00.123+00|2026-01-01 00:00:00.123|2026-01-01|1767225600123|t|hall|f|{a,b}|in sensors/hall"
    );
    assert_eq!(
        server.sql("SELECT g, i, j, k, l, num_nulls(g, i, j, k, l) FROM t ORDER BY g"),
        r#"0.10000000000000000001|7|{"a": [1]}|{"a":[1]}|2020-01-01 00:00:00+00|0
2||"a\"b"|"a\"b"|1969-12-31 23:59:59.9995+00|1
|||||5"#
    );

    server.define("CREATE TABLE whole (id serial, n bigint)");
    let numbers = [
        "21.0",
        "-3.00\n",
        "1.5e3",
        "9007199254740993.0",
        "21.5",
        "1e-1",
        "1e30",
    ];
    for placeholder in ["{payload}", "{payload.n}"] {
        let payloads = numbers.iter().map(|n| match placeholder {
            "{payload}" => (*n).to_owned(),
            _ => format!(r#"{{"n": {n}}}"#),
        });
        let insert = format!("INSERT INTO whole (n) VALUES ({placeholder})");
        assert_outcomes(
            server.connector(&insert).deliver(&batch(payloads)),
            &["done", "done", "done", "done", "22P02", "22P02", "22P02"],
        );
    }
    assert_eq!(
        server.sql("SELECT string_agg(n || ';', '' ORDER BY id) FROM whole"),
        "21;-3;1500;9007199254740993;".repeat(2)
    );

    // The types follow a change of the table.
    server.define("ALTER TABLE t ALTER i TYPE text");
    assert_outcomes(
        connector.deliver(&batch([r#"{"n": 1, "i": "x", "j": 1, "t": 1}"#])),
        &["done"],
    );

    // PostgreSQL only allows set-returning functions in an INSERT with one row.
    let mut connector =
        server.connector("INSERT INTO t (n) VALUES (jsonb_array_elements_text({payload}))");
    assert_outcomes(connector.deliver(&batch(["[1, 2]", "[3]"])), &["done"; 2]);
    assert_eq!(
        server.sql("SELECT string_agg(n, '' ORDER BY n) FROM t WHERE a IS NULL"),
        "123"
    );
}

#[test]
fn a_unique_message_id_removes_only_repeated_messages() {
    let server = Server::start();
    server.define("CREATE TABLE t (id uuid UNIQUE, client text, value integer)");
    let mut connector = server.connector(
        "INSERT INTO t VALUES ({message_id|default:null}, {client_id|default:null}, {payload}) ON CONFLICT (id) DO NOTHING",
    );
    let id = |index, number: u32| (index, Metadata::MessageId, format!("{number:032x}"));
    mock::metadata([id(0, 1), (0, Metadata::ClientId, "pump".into())]);
    assert_outcomes(connector.deliver(&batch(["1", "2"])), &["done"; 2]);
    mock::metadata([id(0, 1), id(1, 3)]);
    assert_outcomes(connector.deliver(&batch(["1", "3", "4"])), &["done"; 3]);
    let rows = server.sql("SELECT value, client FROM t ORDER BY value");
    assert_eq!(rows, "1|pump\n2|\n3|\n4|");
}

#[test]
fn hostile_payloads_are_stored_unchanged_or_rejected() {
    let server = Server::start();
    let large = format!("\"{}\"", "x".repeat(1 << 20));
    let payloads: [&[u8]; 9] = [
        b"'\"\\ $1 {topic} \\x41",
        b"a\0b",
        b"a\r\n\\.\n\tb",
        large.as_bytes(),
        b"\xff\xc3",
        b"",
        b"'); DROP TABLE t; --",
        br#"{"a": "\u0000"}"#,
        "\"é😀\"".as_bytes(),
    ];
    let (done, json) = ("done", "not valid JSON");
    for (column, as_bytes, expected) in [
        ("bytea", "v", [done; 9]),
        (
            "text",
            "convert_to(v, 'UTF8')",
            [done, "NUL", done, done, "UTF-8", done, done, done, done],
        ),
        (
            "jsonb",
            "convert_to(v::text, 'UTF8')",
            [json, json, json, done, json, json, json, "22P05", done],
        ),
        (
            "integer",
            "v::text::bytea",
            [
                "22P02", "NUL", "22P02", "22P02", "UTF-8", "22P02", "22P02", "22P02", "22P02",
            ],
        ),
    ] {
        server.define(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (id serial, v {column})"
        ));
        let mut connector = server.connector("INSERT INTO t (v) VALUES ({payload})");
        assert_outcomes(connector.deliver(&batch(payloads)), &expected);
        let stored = payloads
            .iter()
            .zip(expected)
            .filter(|&(_, outcome)| outcome == done);
        let hex: String = stored
            .map(|(payload, _)| {
                payload
                    .iter()
                    .map(|byte| format!("{byte:02x}"))
                    .collect::<String>()
                    + "."
            })
            .collect();
        let query =
            format!("SELECT string_agg(encode({as_bytes}, 'hex') || '.', '' ORDER BY id) FROM t");
        assert!(
            server.sql(&query) == hex,
            "wrong values in a column of type {column}"
        );
    }
}

#[test]
fn invalid_rows_are_rejected_alone() {
    let server = Server::start();
    server.define(
        "CREATE TABLE known (n integer PRIMARY KEY); INSERT INTO known SELECT generate_series(-1, 2000);
         CREATE TABLE t (id serial, n integer NOT NULL UNIQUE CHECK (n >= 0) REFERENCES known INITIALLY DEFERRED);
         CREATE SEQUENCE executions;
         CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             PERFORM nextval('executions');
             IF NEW.n = 13 THEN RAISE 'unlucky é'; END IF;
             IF NEW.n = 14 THEN RAISE 'own code' USING ERRCODE = 'U0001'; END IF;
             IF NEW.n = 15 THEN RAISE 'internal' USING ERRCODE = 'XX000'; END IF;
             RETURN NEW;
         END $$;
         CREATE TRIGGER guard BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION guard()",
    );
    let mut connector = server.connector_with(
        "INSERT INTO t (n) VALUES ({payload.n})",
        &json!({"reject_sqlstates": ["XX000"]}),
    );
    let mut deliver = |values: &[&str]| {
        connector.deliver(&batch(values.iter().map(|n| format!(r#"{{"n": {n}}}"#))))
    };
    assert_outcomes(
        deliver(&[
            "3", "\"x\"", "3", "-1", "2", "null", "13", "14", "15", "9999", "", "1",
        ]),
        &[
            "done",
            "22P02",
            "23505",
            "23514",
            "done",
            "23502",
            "unlucky é",
            "own code",
            "internal",
            "23503",
            "JSON",
            "done",
        ],
    );
    // This violation is only found by COMMIT.
    assert_outcomes(
        deliver(&["4", "9999", "5"]),
        &["done", "Key (n)=(9999) is not present", "done"],
    );
    assert_eq!(
        server.sql("SELECT string_agg(n::text, '' ORDER BY id) FROM t"),
        "32145"
    );

    // No row is executed more than twice, however many are invalid.
    server.sql("ALTER SEQUENCE executions RESTART");
    assert_outcomes(deliver(&["9999"; 500]), &["23503"; 500]);
    assert_eq!(server.sql("SELECT last_value <= 1000 FROM executions"), "t");

    let numbers: Vec<String> = (100..1123).map(|n| n.to_string()).collect();
    assert_outcomes(
        deliver(&numbers.iter().map(String::as_str).collect::<Vec<_>>()),
        &["done"; 1023],
    );
    assert_eq!(
        server.sql("SELECT string_agg(n::text, ',' ORDER BY id) FROM t WHERE n > 5"),
        numbers.join(",")
    );
    assert_eq!(server.sql("SELECT count(*) FROM dunlin_progress"), "1");
}
