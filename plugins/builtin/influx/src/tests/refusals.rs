//! Refused points, with the answers of InfluxDB 3. `tests/servers.rs` has those of InfluxDB 1.

use serde_json::{Value, json};

use super::{batch, configure, deliver, serve};

const CONFLICT: &str = "invalid column type for column 'v', expected \
    iox::column_type::field::float, got iox::column_type::field::string";

/// Returns the numbers of the lines that contain a text.
fn lines_with(body: &str, text: &str) -> Vec<usize> {
    let numbered = (1..).zip(body.lines());
    numbered
        .filter(|it| it.1.contains(text))
        .map(|it| it.0)
        .collect()
}

fn entry(number: usize, error: &str) -> Value {
    json!({"line_number": number, "error_message": error, "original_line": ""})
}

fn partial_write(entries: impl Iterator<Item = Value>) -> String {
    let data = Vec::from_iter(entries);
    json!({"error": "partial write of line protocol occurred", "data": data}).to_string()
}

#[test]
fn named_lines_are_rejected_or_renamed_without_a_search() {
    let payloads = [
        r#"{"v": 1}"#,
        r#"{"v": "a"}"#,
        r#"{"v": 2}"#,
        r#"{"v": "b"}"#,
    ];
    for (config, outcomes, requests) in [
        (json!({}), "dddd", 2),
        (json!({"fields": {"v": "{payload.v}"}}), "dxdx", 1),
    ] {
        let bodies = serve(|body| match &lines_with(body, " v=\"")[..] {
            [] => (204, String::new()),
            lines => (
                400,
                partial_write(lines.iter().map(|n| entry(*n, CONFLICT))),
            ),
        });
        assert_eq!(
            deliver(&mut configure(config).unwrap(), &batch(payloads)),
            outcomes
        );
        let bodies = bodies.borrow();
        assert_eq!(bodies.len(), requests);
        for body in &bodies[1..] {
            assert_eq!(
                (lines_with(body, " v_string=\""), body.lines().count()),
                (vec![1, 2], 2)
            );
        }
    }
}

#[test]
fn other_lines_are_sent_again_unless_the_server_has_written_them() {
    let answers: [fn(usize) -> Value; 3] = [
        |n| json!({"error": "parsing failed for write_lp endpoint", "data": entry(n, "invalid")}),
        |n| json!({"message": format!("errors encountered on line(s):\nerror parsing line {n} (1-based): invalid")}),
        |_| json!({"error": "partial write", "data": [entry(99, "no such line")]}),
    ];
    for answer in answers {
        let bodies = serve(move |body| match lines_with(body, "=13 ").first() {
            Some(number) => (400, answer(*number).to_string()),
            None => (204, String::new()),
        });
        let mut influx = configure(json!({})).unwrap();
        assert_eq!(deliver(&mut influx, &batch(["1", "13", "2", "13"])), "dxdx");
        let bodies = bodies.borrow();
        let accepted = bodies.iter().filter(|body| !body.contains("=13 "));
        assert_eq!(accepted.flat_map(|body| body.lines()).count(), 2);
    }
}

#[test]
fn limits_reject_only_messages_that_choose_the_schema() {
    let serverless = |text| {
        (
            400,
            json!({"message": format!("dml handler error: service limit reached: {text}")})
                .to_string(),
        )
    };
    let core = |text| (422, partial_write([entry(1, text)].into_iter()));
    let (fixed, tables) = (
        json!({"fields": {"v": "{payload}"}}),
        json!({"measurement": "{topic.1}"}),
    );
    let columns = json!({});
    for (answer, rejecting, retrying) in [
        (
            serverless("couldn't create columns in table `mqtt`"),
            &columns,
            &fixed,
        ),
        (serverless("couldn't create new table"), &tables, &columns),
        (
            core("Update to schema would exceed number of columns per table"),
            &columns,
            &fixed,
        ),
        (
            core("Update to schema would exceed number of tables limit"),
            &tables,
            &columns,
        ),
    ] {
        serve(move |body| {
            if body.contains("=13 ") {
                answer.clone()
            } else {
                (204, String::new())
            }
        });
        for (config, expected) in [(rejecting, "xd"), (retrying, "rr")] {
            let mut influx = configure(config.clone()).unwrap();
            assert_eq!(deliver(&mut influx, &batch(["13", "1"])), expected);
        }
    }
}

#[test]
fn a_field_name_cannot_look_like_a_limit() {
    let error = "partial write: field type conflict: input field \"Adding a new database\"";
    serve(move |_| (422, json!({"message": error}).to_string()));
    assert_eq!(
        deliver(&mut configure(json!({})).unwrap(), &batch(["1"])),
        "x"
    );
}
