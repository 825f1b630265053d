//! Queues and streams.

use dunlin_codec::Qos;
use dunlin_testkit::Wait;
use dunlin_testkit::fleet::Device;
use serde_json::{Value, json};

use super::{ACME, ACME2, OPERATOR, expect_only, start};

fn taking(filter: &str) -> Value {
    json!({ "topics": [filter] })
}

#[test]
fn a_tenant_manages_only_queues_with_its_name_and_topics() {
    let broker = start("", None);
    let own = json!({ "topics": ["$tenant/acme/t"], "max_deliveries": 1, "ack_timeout": "50ms" });
    ACME.expect(&broker, 200, "PUT queues/acme.jobs", &own);
    ACME2.expect(
        &broker,
        200,
        "PUT queues/acme2.jobs",
        &taking("$tenant/acme2/t"),
    );
    OPERATOR.expect(&broker, 200, "PUT queues/private", &own);
    OPERATOR.expect(
        &broker,
        200,
        "PUT queues/acme.private",
        &taking("$tenant/+/t"),
    );
    for (name, status) in [
        ("acme2.jobs", 403),
        ("private", 403),
        ("none", 403),
        ("acme.private", 404),
        ("acme.none", 404),
    ] {
        for request in [
            "GET queues/*",
            "DELETE queues/*",
            "POST queues/*/purge",
            "GET queues/*/dead-letters",
            "POST queues/*/dead-letters/retry",
            "POST queues/*/dead-letters/delete",
            "GET streams/*/messages",
            "GET streams/*/values",
        ] {
            ACME.expect(
                &broker,
                status,
                &request.replace('*', name),
                &json!({ "all": true }),
            );
        }
    }
    ACME.expect(&broker, 403, "PUT queues/acme2.jobs", &own);
    ACME.expect(&broker, 409, "PUT queues/acme.private", &own);
    let refusal = ACME.expect(
        &broker,
        409,
        "PATCH queues/acme.private",
        &json!({ "remove_topics": ["x"] }),
    );
    assert!(!refusal.to_string().contains("$tenant"), "{refusal}");
    for filter in ["#", "$tenant/+/t", "$tenant/acme2/t"] {
        ACME.expect(&broker, 403, "PUT queues/acme.more", &taking(filter));
        ACME.expect(
            &broker,
            403,
            "PATCH queues/acme.jobs",
            &json!({ "add_topics": [filter] }),
        );
    }

    let [_other, mut worker] = ["ada@acme2", "ada@acme"].map(|user| {
        let mut client = Device::new("pump", user).connect(&broker);
        client.subscribe("$queue/acme.jobs", Qos::AtLeastOnce);
        client
    });
    worker.publish("t", b"job", Qos::AtMostOnce);
    expect_only(&ACME.get(&broker, "queues"), "acme.jobs");
    Wait::seconds(20).matching(
        || ACME.get(&broker, "queues/acme.jobs/dead-letters"),
        |page| page["dead_letters"][0]["worker"] == "$tenant/acme/pump",
    );
    ACME.expect(&broker, 200, "DELETE queues/acme.jobs", &Value::Null);
}

#[test]
fn a_stream_that_is_handed_to_a_tenant_shows_only_its_messages() {
    let broker = start("", None);
    let shared = json!({ "topics": ["$tenant/acme/t", "$tenant/acme2/t"], "partitions": 2 });
    OPERATOR.expect(&broker, 200, "PUT streams/acme.log", &shared);
    for user in ["ada@acme2", "ada@acme"] {
        Device::new("pump", user)
            .connect(&broker)
            .publish("t", b"x", Qos::AtLeastOnce);
    }
    OPERATOR.expect(
        &broker,
        200,
        "PATCH streams/acme.log",
        &json!({ "remove_topics": ["$tenant/acme2/t"] }),
    );
    for query in ["", "?filter=%23", "?format=jsonl", "?start=last"] {
        expect_only(
            &ACME.get(&broker, &format!("streams/acme.log/messages{query}")),
            "$tenant/acme/t",
        );
    }
    ACME.expect(
        &broker,
        403,
        "GET streams/acme.log/messages?filter=$tenant/%23",
        &Value::Null,
    );
    assert_eq!(ACME.get(&broker, "streams/acme.log/values")["messages"], 1);
    expect_only(&ACME.get(&broker, "streams?topic=t"), "acme.log");
}

#[test]
fn a_stream_does_not_name_a_publisher_outside_the_tenant() {
    let broker = start("", Some("user private\ntopic write $tenant/#\n"));
    let topic = "$tenant/acme/t";
    ACME.expect(&broker, 200, "PUT streams/acme.log", &taking(topic));
    let mut outsider = Device::new("private", "private").connect(&broker);
    outsider.publish_retained(topic, b"x", Qos::AtLeastOnce);
    expect_only(&ACME.get(&broker, "streams/acme.log/messages"), topic);
}

#[test]
fn a_tenant_leaves_queues_and_streams_for_others() {
    let broker = start("", None);
    ACME.expect(
        &broker,
        403,
        "PUT streams/acme.wide",
        &json!({ "topics": ["$tenant/acme/t"], "partitions": 64 }),
    );
    for number in 0..=25 {
        let status = if number < 25 { 200 } else { 409 };
        ACME.expect(
            &broker,
            status,
            &format!("PUT queues/acme.{number}"),
            &taking("$tenant/acme/t"),
        );
    }
    ACME2.expect(
        &broker,
        200,
        "PUT queues/acme2.jobs",
        &taking("$tenant/acme2/t"),
    );
}
