//! Login services and tokens that were made for EMQX.

use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_codec::{
    Connect, Packet, Properties, Property, Publish, Qos, ReasonCode, SubscriptionOptions, Version,
    Will,
};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::managed::log_in_with;
use dunlin_testkit::{Client, Daemon, LISTENER, id, properties};
use serde_json::{Value, json};

use crate::{KEY, outcome, plugin, token};

/// Returns EMQX's fields for a user.
fn fields(user: &str) -> Value {
    match user {
        "admin" => json!({"is_superuser": true, "acl": []}),
        "limited" => {
            json!({"acl": [{"permission": "allow", "action": "all", "topic": "a", "zone": "z"}]})
        }
        "camera" => json!({"acl": [
            {"permission": "deny", "action": "publish", "topic": "#", "retain": true},
            {"permission": "allow", "action": "all", "topic": "cameras/${clientid}/#", "qos": [0, 1]},
        ]}),
        _ => json!({"client_attrs": {"site": "north"}, "acl": [
            {"permission": "allow", "action": "publish", "topic": "north/config/${clientid}"},
            {"permission": "deny", "action": "publish", "topic": "north/config/#"},
            {"permission": "deny", "action": "subscribe", "topic": "eq north/secret"},
            {"permission": "allow", "action": "all", "topic": "${client_attrs.site}/#", "qos": [0, 1, 2]},
            {"permission": "deny", "action": "all", "topic": "#"},
        ]}),
    }
}

/// Checks the access of the users in [`fields`].
fn check_access(daemon: &mut Daemon, password: impl Fn(&str) -> String) {
    let (mut pump, reason) = log_in_with(daemon, "pump", &password("pump"));
    assert_eq!(reason, ReasonCode::Success);
    for (topic, expected) in [
        ("north/config/pump", ReasonCode::NoMatchingSubscribers),
        ("north/config/lamp", ReasonCode::NotAuthorized),
        ("north/secret", ReasonCode::NoMatchingSubscribers),
        ("south/state", ReasonCode::NotAuthorized),
    ] {
        assert_eq!(outcome(&mut pump, topic), expected, "{topic}");
    }
    pump.subscribe("#", Qos::AtMostOnce);
    let (mut admin, reason) = log_in_with(daemon, "admin", &password("admin"));
    assert_eq!(reason, ReasonCode::Success);
    for topic in ["north/secret", "south/state", "north/config/lamp"] {
        assert_ne!(outcome(&mut admin, topic), ReasonCode::NotAuthorized);
    }
    pump.expect_message("north/config/lamp", b"x");
    pump.ping();

    check_conditions(daemon, &mut admin, &password("camera"));

    let (_, reason) = log_in_with(daemon, "limited", &password("limited"));
    assert_eq!(reason, ReasonCode::ServerUnavailable);
    let line = daemon.expect_log("`zone` is not supported");
    assert!(line.contains("rule 1"), "{line}");
}

/// Checks the access of the user whose rules depend on QoS and RETAIN.
fn check_conditions(daemon: &mut Daemon, admin: &mut Client, password: &str) {
    const TOPIC: &str = "cameras/camera/state";
    let lasting = properties(&[Property::SessionExpiryInterval(60)]);
    let connect = |retain| Connect {
        version: Version::Mqtt5,
        client_id: "camera",
        username: Some("camera"),
        password: Some(password.as_bytes()),
        properties: lasting.as_properties(),
        will: Some(Will {
            topic: TOPIC,
            payload: if retain { b"denied" } else { b"gone" },
            retain,
            ..Will::default()
        }),
        ..Connect::default()
    };
    admin.subscribe(TOPIC, Qos::AtMostOnce);
    let mut camera = daemon.client_with(&connect(true));

    // The packets arrive together, so that the decision about the first could be reused.
    let flags = [
        (Qos::AtLeastOnce, false),
        (Qos::AtLeastOnce, true),
        (Qos::ExactlyOnce, false),
    ];
    let mut packets = Vec::new();
    for (number, (qos, retain)) in (1..).zip(flags) {
        let publish = Publish {
            topic: TOPIC,
            payload: b"on",
            qos,
            retain,
            packet_id: Some(id(number)),
            ..Publish::default()
        };
        dunlin_codec::encode(&Packet::Publish(publish), Version::Mqtt5, &mut packets)
            .expect("an encoding");
    }
    camera.send_bytes(&packets);
    assert_eq!(camera.receive().puback().1, ReasonCode::Success);
    assert_eq!(camera.receive().puback().1, ReasonCode::NotAuthorized);
    assert_eq!(camera.receive().pubrec().1, ReasonCode::NotAuthorized);
    admin.expect_message(TOPIC, b"on");
    daemon.expect_log("allow it only with QoS 0 or 1 and without RETAIN");

    for (filter, qos, expected) in [
        (
            "cameras/camera/cmd",
            Qos::ExactlyOnce,
            ReasonCode::NotAuthorized,
        ),
        (
            "$share/g/cameras/camera/cmd",
            Qos::ExactlyOnce,
            ReasonCode::NotAuthorized,
        ),
        ("#", Qos::AtLeastOnce, ReasonCode::NotAuthorized),
        (
            "$share/g/cameras/camera/cmd",
            Qos::AtLeastOnce,
            ReasonCode::GrantedQos1,
        ),
    ] {
        let options = SubscriptionOptions {
            qos,
            ..SubscriptionOptions::default()
        };
        let reasons = camera.subscribe_all(&[(filter, options)], Properties::EMPTY);
        assert_eq!(reasons, [expected], "{filter}");
    }
    camera.lose();

    admin.publish("cameras/camera/cmd", b"turn", Qos::ExactlyOnce);
    let mut camera = daemon.client_with(&connect(false));
    camera.expect_message("cameras/camera/cmd", b"turn");
    camera.lose();
    admin.expect_message(TOPIC, b"gone");
}

#[test]
fn a_login_service_for_emqx_restricts_its_clients() {
    let server = HttpServer::start(|request| {
        let (_, query) = request.head.split_once("?user=").expect("a query");
        let user = query.split(' ').next().expect("a user");
        let mut answer = fields(user);
        answer["result"] = json!("allow");
        if user == "brief" {
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            answer["expire_at"] = json!(now.expect("a time after 1970").as_secs() + 4);
        }
        ServerAction::Send(response("200 OK", "", answer.to_string()))
    });
    let origin = format!("http://{}", server.address);
    let settings = format!(
        "grants.http = ['{origin}']\n\
         config = {{ url = '{origin}/login', responses = 'emqx', body.query.user = '%{{username}}' }}"
    );
    let mut daemon = Daemon::start(&format!("{LISTENER}{}", plugin("auth-http", &settings)));
    check_access(&mut daemon, |_| "secret".into());
    let (mut brief, reason) = log_in_with(&daemon, "brief", "secret");
    assert_eq!(reason, ReasonCode::Success);
    brief.expect_end(ReasonCode::NotAuthorized);
}

#[test]
fn tokens_for_emqx_restrict_their_clients() {
    let secret = BASE64_STANDARD.encode(KEY);
    let settings = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{secret}', base64 = true }}]\n\
         config = {{ key_set = 'main', keep_username = true }}"
    );
    let mut daemon = Daemon::start(&format!("{LISTENER}{}", plugin("auth-jwt", &settings)));
    check_access(&mut daemon, |user| {
        let mut claims = fields(user);
        claims["exp"] = json!(4_102_444_800_u64);
        token(&claims.to_string())
    });
}

#[test]
fn rules_for_emqx_apply_below_a_mount_point() {
    let settings = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{KEY}' }}]\n\
         config = {{ key_set = 'main', keep_username = true }}"
    );
    let plugin = plugin("auth-jwt", &settings);
    let listener = "[[listeners]]\naddress = '127.0.0.1:0'\nmount_point = 'site/'\n";
    let mut daemon = Daemon::start(&format!("{listener}{plugin}"));
    check_access(&mut daemon, |user| {
        let mut claims = fields(user);
        claims["exp"] = json!(4_102_444_800_u64);
        token(&claims.to_string())
    });
}

#[test]
fn a_setting_frees_superusers_from_the_acl_file() {
    let settings = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{KEY}' }}]\n\
         config = {{ key_set = 'main', keep_username = true, emqx.superusers = 'all_topics' }}"
    );
    let directory = tempfile::tempdir().expect("a directory");
    let acl = directory.path().join("acl");
    std::fs::write(&acl, "pattern readwrite devices/%u/#").expect("a file");
    let plugin = plugin("auth-jwt", &settings);
    let daemon = Daemon::start(&format!("access.acl_file = {acl:?}\n{LISTENER}{plugin}"));
    let [mut backend, mut pump] = ["backend", "pump"].map(|user| {
        let claims = json!({"is_superuser": user == "backend", "exp": 4_102_444_800_u64});
        log_in_with(&daemon, user, &token(&claims.to_string())).0
    });
    backend.publish_retained("devices/pump/command", b"on", Qos::AtLeastOnce);
    assert_eq!(
        outcome(&mut backend, "$tenant/acme/a"),
        ReasonCode::NotAuthorized
    );
    assert_eq!(
        outcome(&mut pump, "devices/lamp/command"),
        ReasonCode::NotAuthorized
    );
    pump.subscribe("devices/pump/#", Qos::AtMostOnce);
    pump.expect_message("devices/pump/command", b"on");
}

#[test]
fn an_outage_of_the_service_bans_nobody() {
    // The password says how the service's proxy responds.
    let server = HttpServer::start(|request| {
        let (_, query) = request.head.split_once("?password=").expect("a query");
        ServerAction::Send(response(&format!("{} Status", &query[..3]), "", ""))
    });
    let origin = format!("http://{}", server.address);
    let settings = format!(
        "grants.http = ['{origin}']\n\
         config = {{ url = '{origin}/login', responses = 'emqx', body.query.password = '%{{password}}', cache.refused = 60 }}"
    );
    let plugin = plugin("auth-http", &settings);
    let mut daemon = Daemon::start(&format!(
        "bans.failed_logins = 2\n{LISTENER}proxy_protocol = true\n{plugin}"
    ));
    for (password, expected) in [
        ("404-a", ReasonCode::BadUserNameOrPassword),
        ("404-a", ReasonCode::BadUserNameOrPassword),
        ("429-a", ReasonCode::ServerUnavailable),
        ("429-b", ReasonCode::ServerUnavailable),
        ("204", ReasonCode::Success),
        ("401-b", ReasonCode::BadUserNameOrPassword),
        ("204", ReasonCode::Banned),
    ] {
        let mut stream = daemon.dial();
        stream
            .write_all(b"PROXY TCP4 192.0.2.7 192.0.2.1 49153 1883\r\n")
            .expect("it reads");
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: "pump",
            username: Some("pump"),
            password: Some(password.as_bytes()),
            ..Connect::default()
        };
        let (_, answer) = Client::request_over(stream, &connect);
        assert_eq!(answer.connack().reason, expected, "{password}");
    }
    daemon.expect_log("could not check the login: the service responded with status 404");
}
