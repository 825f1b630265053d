//! Every route with every kind of caller. A new route fails the test until it is in one of the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};

use dunlin_testkit::{Daemon, dial};
use serde_json::{Value, json};

use crate::tenant_admins::{OPERATOR, header, token};

/// Routes that the callers of tenants may use, each with the lowest role that it needs, and with the scoped roles that may
/// use it too.
const OPEN_TO_TENANTS: &str = "
    read    GET    access                     users
    admin   POST   access/users/check         users
    admin   POST   access/users/delete        users
    admin   POST   access/users/export
    admin   POST   access/users/hash          users
    admin   POST   access/users/import        users
    admin   POST   access/users/read          users
    read    GET    acl                        users
    admin   POST   acl                        users
    admin   DELETE acl/{rule}                 users
    admin   GET    audit
    read    GET    bans                       clients
    operate POST   bans                       clients
    operate DELETE bans/matching              clients
    operate POST   bans/matching              clients
    operate DELETE bans/{kind}/{value}        clients
    operate DELETE client                     clients
    read    GET    client                     clients
    operate POST   client/purge
    operate DELETE clients                    clients
    read    GET    clients                    clients
    operate DELETE clients/{id}               clients
    read    GET    clients/{id}               clients
    read    GET    drops
    metrics GET    me                         publish users clients
    read    GET    openapi.json               publish users clients
    read    GET    presence
    operate POST   publish                    publish
    read    GET    queues
    admin   DELETE queues/{name}
    read    GET    queues/{name}
    admin   PATCH  queues/{name}
    admin   PUT    queues/{name}
    read    GET    queues/{name}/dead-letters
    operate POST   queues/{name}/dead-letters/delete
    operate POST   queues/{name}/dead-letters/retry
    operate POST   queues/{name}/purge
    read    GET    retained
    operate DELETE retained/{topic}
    read    GET    retained/{topic}
    metrics POST   sign-out
    read    GET    streams
    admin   DELETE streams/{name}
    read    GET    streams/{name}
    admin   PATCH  streams/{name}
    admin   PUT    streams/{name}
    read    GET    streams/{name}/messages
    read    GET    streams/{name}/values
    read    GET    subscriptions
    read    GET    tenants
    admin   GET    tokens
    admin   POST   tokens
    admin   DELETE tokens/{name}
    read    GET    topics
    read    GET    topics/list
    read    GET    topics/tree
    read    GET    topics/values
    read    GET    trace
    read    GET    users                      users
    admin   POST   users                      users
    admin   DELETE users/{name}               users
    read    GET    users/{name}               users
    admin   PATCH  users/{name}               users
    admin   POST   users/{name}               users
";
const CLOSED_TO_TENANTS: &str = "
    read    GET    alarms
    admin   POST   audit/exchange
    admin   POST   backup
    read    GET    bridges
    read    GET    bridges/{name}/dead-letters
    operate POST   bridges/{name}/dead-letters/delete
    operate POST   bridges/{name}/dead-letters/retry
    operate POST   bridges/{name}/purge
    operate POST   bridges/{name}/reconnect
    operate POST   bridges/{name}/skip
    read    GET    cluster
    admin   POST   cluster/cancel-removal/{member}
    admin   POST   cluster/promote/{member}
    admin   POST   cluster/remove/{member}
    admin   POST   cluster/rotate-ca/{overlap}
    admin   POST   cluster/token
    admin   POST   cluster/transfer-leader
    admin   POST   cluster/voters/{voters}
    read    GET    config
    read    GET    events
    read    GET    explain
    read    GET    history
    read    GET    history/records
    read    GET    listeners
    read    GET    nodes
    operate POST   nodes/{node}/drain
    operate POST   nodes/{node}/resume
    operate POST   nodes/{node}/shed/{count}
    read    GET    overview
    read    GET    plugins
    read    GET    plugins/shadows
    operate POST   plugins/{name}/reload
    read    GET    recipients
    admin   POST   recipients
    operate POST   reload
    operate POST   reload/check
    admin   POST   rules/preview
    read    GET    settings
    admin   POST   settings
    admin   POST   settings/check
    read    GET    settings/history
    admin   POST   settings/rollback
    read    GET    settings/status
    admin   POST   settings/uploads
    admin   GET    sign-ins
    admin   DELETE sign-ins/{name}
    read    GET    stats
    read    GET    store/scrub
    operate POST   store/scrub
    admin   DELETE tenants/{name}
";
const ROLES: [&str; 4] = ["metrics", "read", "operate", "admin"];
const SCOPED_ROLES: [&str; 3] = ["publish", "users", "clients"];

/// Returns the role, method and path of each route, its scoped roles, and whether it is open to tenants.
fn expected_routes() -> Vec<([&'static str; 3], Vec<&'static str>, bool)> {
    let mut routes = Vec::new();
    for (table, is_open) in [(OPEN_TO_TENANTS, true), (CLOSED_TO_TENANTS, false)] {
        for line in table.trim().lines() {
            let words = Vec::from_iter(line.split_whitespace());
            routes.push(([words[0], words[1], words[2]], words[3..].to_vec(), is_open));
        }
    }
    routes
}

/// Fills the placeholders with names that the tenant may use, but that don't exist, so that requests change nothing.
fn example(path: &str) -> String {
    let segments = path.split('/').map(|segment| match segment {
        "{id}" | "{topic}" | "{value}" => "$tenant/acme/none",
        "{kind}" => "client",
        "{name}" if path.starts_with("users") => "none@acme",
        "{name}" => "acme.none",
        _ if segment.starts_with('{') => "1",
        _ => segment,
    });
    Vec::from_iter(segments).join("/")
}

/// Returns the status of a response without waiting for its body, which may be endless.
fn status(broker: &Daemon, authorization: &str, method: &str, path: &str) -> u16 {
    let mut stream = dial(broker.admin());
    let request =
        format!("{method} /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\n{authorization}\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut start = [0; 12];
    stream.read_exact(&mut start).expect("a response");
    String::from_utf8_lossy(&start[9..])
        .parse()
        .expect("a status")
}

/// Returns the method and path of each operation that `GET me` lists for a caller.
fn own_operations(broker: &Daemon, caller: &str) -> Vec<Value> {
    let (_, _, text) = broker.http_with("GET", "/api/v1/me", &header(caller), "");
    let me: Value = serde_json::from_str(&text).expect("JSON");
    let operations = me["operations"].as_object().expect("operations");
    operations.values().cloned().collect()
}

fn start() -> Daemon {
    let mut tokens = vec![token("operator", "admin", None)];
    tokens.extend(ROLES.map(|role| token(role, role, None)));
    for role in &ROLES[1..] {
        tokens.push(token(&format!("acme-{role}"), role, Some("acme")));
    }
    for role in SCOPED_ROLES {
        for (prefix, tenant) in [("", None), ("acme-", Some("acme"))] {
            let mut entry = token(&format!("{prefix}{role}"), role, tenant);
            if role != "clients" {
                entry = entry.replace(" }", ", topics = ['#', '$tenant/acme/#'] }");
            }
            tokens.push(entry);
        }
    }
    Daemon::with(&format!(
        "tenants = [{{ name = 'acme' }}]\nadmin.address = '127.0.0.1:0'\nadmin.tokens = [{}]\n",
        tokens.join(", ")
    ))
}

#[test]
fn the_tables_agree_with_the_openapi_description() {
    let document = OPERATOR.get(&start(), "openapi.json");
    let mut described = BTreeSet::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let about = operation["description"].as_str().expect("a description");
            let is_open = &operation["x-open-to-tenants"];
            described.insert(format!(
                "{} {path} {is_open} {about}",
                method.to_uppercase()
            ));
        }
    }
    let expected = expected_routes()
        .into_iter()
        .map(|([role, method, path], scoped, is_open)| {
            let mut about = format!("Requires a token with the role {role}.");
            if !scoped.is_empty() {
                about += &format!(" Scoped roles: {}.", scoped.join(", "));
            }
            format!("{method} /api/v1/{path} {is_open} {about}")
        });
    let differences = &described ^ &BTreeSet::from_iter(expected);
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn every_route_admits_exactly_its_callers() {
    let broker = start();
    let mut listed = BTreeMap::new();
    for ([needed, method, path], scoped, is_open) in expected_routes() {
        let endpoint = json!({ "method": method, "path": path });
        let path = example(path);
        assert_eq!(status(&broker, "", method, &path), 401, "{method} {path}");
        let mut expect = |caller: &str, is_allowed: bool| {
            let known = listed.entry(caller.to_owned());
            let operations = known.or_insert_with(|| own_operations(&broker, caller));
            assert_eq!(
                operations.contains(&endpoint),
                is_allowed,
                "{endpoint} in `GET me` of {caller}"
            );
            let status = status(&broker, &header(caller), method, &path);
            assert!(
                ![401, 405, 500].contains(&status) && (status != 403) == is_allowed,
                "{method} {path} as {caller}: {status}"
            );
        };
        for (rank, role) in ROLES.into_iter().enumerate() {
            let has_role = ROLES[..=rank].contains(&needed);
            expect(role, has_role);
            if role != "metrics" {
                expect(&format!("acme-{role}"), has_role && is_open);
            }
        }
        for role in SCOPED_ROLES {
            let has_role = scoped.contains(&role);
            expect(role, has_role);
            expect(&format!("acme-{role}"), has_role && is_open);
        }
    }
}

#[test]
fn metrics_are_closed_to_scoped_roles_and_tenants() {
    let broker = start();
    let status = |caller| broker.http_with("GET", "/metrics", &header(caller), "").0;
    for caller in ROLES {
        assert_eq!(status(caller), 200, "{caller}");
    }
    for caller in SCOPED_ROLES.into_iter().chain(["acme-admin"]) {
        assert_eq!(status(caller), 403, "{caller}");
    }
}
