//! Bans by filter.

use dunlin_codec::ReasonCode;
use dunlin_testkit::Daemon;
use dunlin_testkit::fleet::Device;
use serde_json::{Value, json};

use super::{ACME, ACME2, OPERATOR, start};

fn log_in(broker: &Daemon, user: &str) -> ReasonCode {
    Device::new("pump-2", user).ask(broker).1
}

#[test]
fn the_filter_of_a_tenant_concerns_nobody_else() {
    let broker = start("", None);
    let [mut private, mut other, mut own] =
        ["private", "ada@acme2", "ada@acme"].map(|user| Device::new("pump", user).connect(&broker));
    let terms = json!({});
    let preview = ACME.expect(&broker, 428, "POST bans/matching?search=pump", &terms);
    assert_eq!(preview["matched"], 1);
    let confirmed = "POST bans/matching?search=pump&confirm=true";
    let ban = ACME.expect(&broker, 200, confirmed, &terms);
    assert_eq!(ban["value"], "tenant=acme&search=pump");
    own.expect_end(ReasonCode::AdministrativeAction);
    private.ping();
    other.ping();
    assert_eq!(log_in(&broker, "ada@acme"), ReasonCode::Banned);
    assert_eq!(log_in(&broker, "ada@acme2"), ReasonCode::Success);

    let by_text = "DELETE bans/filter/tenant=acme&search=pump";
    let by_filter = "DELETE bans/matching?search=pump";
    assert_eq!(ACME2.get(&broker, "bans")["bans"], json!([]));
    ACME2.expect(&broker, 403, by_text, &Value::Null);
    ACME2.expect(&broker, 404, by_filter, &Value::Null);
    OPERATOR.expect(&broker, 200, confirmed, &terms);
    ACME.expect(&broker, 200, by_filter, &Value::Null);
    assert_eq!(ACME.get(&broker, "bans")["bans"], json!([]));
    ACME.expect(&broker, 404, by_filter, &Value::Null);
    assert_eq!(log_in(&broker, "ada@acme"), ReasonCode::Banned);

    let without_prefix = json!({ "kind": "client", "value": "pump*", "pattern": true });
    ACME.expect(&broker, 403, "POST bans?confirm=true", &without_prefix);
}
