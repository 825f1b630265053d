//! `dunlin cluster status`, `/readyz`, metrics, the overview and the log report the same problems, with node names.

use std::process::Command;

use dunlin_testkit::{Daemon, LISTENER, Wait, binary, free_port};
use serde_json::Value;

use crate::failover::expect_even_replicas;
use crate::nodes::{
    TWO_COPIES, cluster_address, cluster_command, connect_persistent, expect_voters, init_cluster,
    node, own_status, three_nodes_with,
};

const NAMES: &str = "cluster.name = \"dunlin-{node}\"\n";

/// Waits until the response to a GET request meets a condition, and returns the response.
fn wait_for(node: &Daemon, path: &str, is_met: impl Fn(&str) -> bool) -> String {
    Wait::seconds(60).every_ms(100).ok(|| {
        let (_, text) = node.http("GET", path, "");
        if is_met(&text) {
            return Ok(text);
        }
        Err(format!("{path}: {text}"))
    })
}

/// Waits until the status of the cluster meets a condition, and returns the status.
fn wait_for_status(node: &Daemon, is_met: impl Fn(&Value) -> bool) -> Value {
    let parse = |text: &str| serde_json::from_str(text).expect("JSON");
    parse(&wait_for(node, "/api/v1/cluster", |text| {
        is_met(&parse(text))
    }))
}

fn members(status: &Value) -> impl Iterator<Item = &Value> {
    status["nodes"].as_array().expect("nodes").iter()
}

/// Checks that the health check, the status and the metrics of a node report a problem.
fn expect_problem(node: &Daemon, kind: &str, title: &str) {
    wait_for(node, "/readyz", |text| text.contains(title));
    wait_for_status(node, |status| {
        let mut problems = status["problems"].as_array().expect("problems").iter();
        problems.any(|it| it["kind"] == kind && it["title"] == title)
    });
    node.expect_metric_at_least(&format!("cluster_troubles{{kind=\"{kind}\"}}"), 1);
}

#[test]
fn a_healthy_cluster_on_one_machine_raises_no_alarm() {
    let mut nodes = three_nodes_with(NAMES);
    for node in &nodes {
        wait_for_status(node, |status| {
            let is_well = |it: &Value| it["status"] == "ready" && it["replicas"][0].is_string();
            members(status).all(is_well) && status["on_one_host"] == true
        });
        wait_for(node, "/readyz", |text| text.trim() == "ok");
    }
    let said = cluster_command(&nodes[0], &["status"]);
    assert!(
        said.contains("Note: all nodes run on one machine"),
        "{said}"
    );
    assert!(!said.contains("Problem"), "{said}");
    nodes[0].expect_log("connected to node node=\"dunlin-2\" node_id=");
    assert!(!nodes[0].has_logged("WARN cannot establish"));

    // The second connection is relayed to the node with the session.
    connect_persistent(&nodes[0], "device").0.disconnect();
    nodes[0].expect_log("client connected");
    let _relayed = connect_persistent(&nodes[1], "device");
    let line = nodes[0].expect_log("client connected");
    assert!(line.contains("protocol=tcp"), "{line}");
}

#[test]
fn a_relayed_client_is_shown_with_the_listener_that_it_has_connected_to() {
    let (directory, token) = init_cluster();
    let port = free_port();
    let mut one = Daemon::prepared(directory, &node(port, ""));
    let join = format!("cluster.join = ['127.0.0.1:{port}']\ncluster.token = '{token}'\n");
    let other_listener = "\n[[listeners]]\naddress = '127.0.0.2:0'\n";
    let two = Daemon::start(&node(0, &join).replace(LISTENER, other_listener));
    let _three = Daemon::start(&node(0, &join));
    expect_voters(&one, 3);
    connect_persistent(&one, "device").0.disconnect();
    one.expect_log("client disconnected");

    let (relayed, _) = connect_persistent(&two, "device");
    let line = one.expect_log("client connected");
    assert!(line.contains("listener=127.0.0.2:0"), "{line}");
    let is_listed = |text: &str| text.contains(r#""listener":"127.0.0.2:0""#);
    wait_for(&one, "/api/v1/clients", is_listed);
    relayed.disconnect();
}

#[test]
fn memory_is_reported_before_a_failover_and_a_node_above_its_limit_is_unready() {
    let mut nodes = three_nodes_with(NAMES);
    let status = wait_for_status(&nodes[0], |it| {
        members(it).all(|it| it["replicas"][0].is_string())
    });
    let name = members(&status).find_map(|it| it["replicas"][0].as_str());
    let name = name.expect("a node with a replica");
    nodes.sort_by_cached_key(|node| own_status(node)["name"] != name);
    let [short, other, _] = &nodes;
    let settings = std::fs::read_to_string(short.file("dunlin.toml")).expect("its configuration");
    // Sets the limit so that the node uses this share of it.
    let set_use = |percent: u64| {
        let limit = short.metric("resident_memory_bytes") * 100 / percent;
        short.write(
            "dunlin.toml",
            &format!("limits.memory = {limit}\n{settings}"),
        );
        short.signal(rustix::process::Signal::HUP);
    };
    let title = format!("{name} lacks memory for a failover");
    set_use(83);
    expect_problem(other, "memory", &title);
    short.expect_status("/readyz", 200);

    // The use drifts, and stage 3 is only 12.5 % wide.
    Wait::seconds(60).every_ms(1_500).ok(|| {
        let (status, text) = short.http("GET", "/readyz", "");
        if status == 503 && text.contains("new sessions are refused") {
            return Ok(());
        }
        set_use(106);
        Err(text)
    });

    set_use(10);
    short.expect_status("/readyz", 200);
    wait_for(other, "/readyz", |text| !text.contains(&title));
}

#[test]
fn a_rejected_configuration_is_reported_everywhere_until_it_is_corrected() {
    let mut nodes = three_nodes_with(NAMES);
    let valid = std::fs::read_to_string(nodes[1].file("dunlin.toml")).expect("settings");
    nodes[1].write(
        "dunlin.toml",
        &format!("limits.packet_size = \"lots\"\n{valid}"),
    );
    let title = "dunlin-1 has rejected its configuration";
    for node in &nodes {
        expect_problem(node, "configuration", title);
        node.expect_status("/readyz", 200);
    }
    assert_eq!(nodes[1].metric("configuration_rejected"), 1);
    wait_for(&nodes[0], "/api/v1/overview", |text| {
        text.contains("Configuration rejected on dunlin-1")
    });
    // The command reads the same invalid file as the broker.
    let output = Command::new(binary())
        .env("DUNLIN__ADMIN__ADDRESS", nodes[1].admin().to_string())
        .args(["cluster", "status", "--config"])
        .arg(nodes[1].file("dunlin.toml"))
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        said.contains(title) && said.contains("packet_size"),
        "{output:?}"
    );
    nodes[2].expect_log(title);

    nodes[1].write("dunlin.toml", &valid);
    for node in &nodes {
        wait_for(node, "/readyz", |text| text.trim() == "ok");
    }
    assert_eq!(nodes[1].metric("configuration_rejected"), 0);
}

#[test]
fn a_node_with_a_full_disk_is_not_shown_as_ready() {
    let nodes = three_nodes_with(&format!(
        "{NAMES}limits.disk_reserve = \"{{node}}00000 GiB\"\n"
    ));
    expect_problem(&nodes[0], "disk", "the disk of dunlin-1 is full");
    nodes[0].expect_metric("cluster_members{state=\"unready\"}", 2);
    let said = cluster_command(&nodes[0], &["status"]);
    assert!(said.contains("dunlin-1 is not ready: the disk"), "{said}");
}

#[test]
fn a_survivor_reports_the_dead_leader_lost_voters_and_unavailable_sessions() {
    let mut nodes = three_nodes_with(&format!("{NAMES}{TWO_COPIES}"));
    // Until the replicas are spread evenly, the owner's replica could still move to the survivor.
    expect_even_replicas(&nodes);
    let name = |node: &Daemon| {
        own_status(node)["name"]
            .as_str()
            .expect("a name")
            .to_owned()
    };
    nodes.sort_by_cached_key(|node| own_status(node)["leader"] != true);
    connect_persistent(&nodes[0], "device").0.disconnect();
    let owner = name(&nodes[0]);
    let replica_of = |status: &Value| {
        let owner = members(status).find(|it| it["name"] == *owner && it["sessions"] == 1)?;
        owner["replicas"][0].as_str().map(str::to_owned)
    };
    let [_, replica] = [1, 2].map(|at| {
        replica_of(&wait_for_status(&nodes[at], |it| replica_of(it).is_some())).expect("a name")
    });
    nodes[1..].sort_by_cached_key(|node| name(node) != replica);
    // Stopped processes send no exit notice, so the metadata log keeps both nodes as ready.
    for node in &nodes[..2] {
        node.signal(rustix::process::Signal::STOP);
    }
    let survivor = &nodes[2];
    expect_problem(survivor, "leader", "the cluster has no leader");
    for lost in [&owner, &replica] {
        expect_problem(survivor, "voters", &format!("voter {lost} is unreachable"));
    }
    expect_problem(
        survivor,
        "sessions",
        &format!("the sessions of {owner} are unavailable"),
    );
    survivor.expect_status("/readyz", 503);
    let status = wait_for_status(survivor, |it| members(it).all(|it| it["status"] != "ready"));
    assert!(members(&status).all(|it| it["leader"] == false), "{status}");
    let store = &status["unavailable_stores"][0];
    assert!(
        store["replica"] == *replica && store["sessions"] == 1,
        "{status}"
    );
    assert_eq!(survivor.metric("cluster_members{state=\"unreachable\"}"), 2);
    assert_eq!(survivor.metric("cluster_has_leader"), 0);
    // Without a lease, a node leaves out what a failover instance may report by now.
    wait_for(survivor, "/metrics", |text| {
        text.contains("\ndunlin_clients_connected ") && !text.contains("\ndunlin_sessions ")
    });
    let said = cluster_command(survivor, &["status"]);
    // Without a majority, no node can be removed.
    assert!(
        said.contains(&format!("Start {owner} or {replica}"))
            && said.contains("dunlin cluster recover")
            && !said.contains("dunlin cluster remove"),
        "{said}"
    );
}

#[test]
fn replicas_move_to_another_machine_and_are_reported_while_they_cannot() {
    let nodes = three_nodes_with(&format!("{NAMES}cluster.machine = \"a\"\n"));
    wait_for_status(&nodes[0], |it| {
        members(it).all(|it| it["replicas"][0].is_string())
    });
    let token = cluster_command(&nodes[0], &["token"]);
    let settings = format!(
        "cluster.name = \"other\"\ncluster.machine = \"b\"\ncluster.join = [\"{}\"]\ncluster.token = \"{}\"\n",
        cluster_address(&nodes[0]),
        token.trim()
    );
    let mut other = Daemon::start(&node(0, &settings));
    wait_for_status(&nodes[0], |status| {
        let replicas = members(status).flat_map(|it| it["replicas"].as_array().expect("a list"));
        replicas.filter(|name| **name == "other").count() == 3
    });
    nodes[0].expect_metric("cluster_troubles{kind=\"machine\"}", 0);
    other.crash();
    expect_problem(
        &nodes[0],
        "machine",
        "dunlin-1 and its replica share a machine",
    );
}
