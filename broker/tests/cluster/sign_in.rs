//! Sign-in with OpenID Connect behind a load balancer.

use dunlin_testkit::oidc::{Provider, me, sign_out};
use dunlin_testkit::settings::expect_output;

use crate::nodes::three_nodes_with;
use crate::replication::expect_replicas;

#[test]
fn a_sign_in_and_its_end_apply_on_all_nodes() {
    let [one, two, mut three] = three_nodes_with("");
    expect_replicas(&one, 3);
    let provider = Provider::start(None);
    expect_output(&one, &provider.set_up_command(), "Saved");
    let token = provider.sign_in(&one, &two);
    assert_eq!(me(&three, &token).1["name"], "ada");

    three.crash();
    assert_eq!(sign_out(&one, &token), 200);
    assert_eq!(me(&two, &token).0, 401);
    three.start_again();
    assert_eq!(me(&three, &token).0, 401);
}
