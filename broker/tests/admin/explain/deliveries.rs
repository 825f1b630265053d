//! Property test: explanations agree with what happens to real subscriptions and messages.
//!
//! Each seed gives a broker random settings, rules, clients and subscriptions. The test has no model of the broker: it
//! only knows the prefix of each client's topics.

use std::collections::BTreeSet;

use dunlin_codec::{Packet, Properties, Publish, Qos, ReasonCode, SubscriptionOptions};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, id, scaled};

use super::{explain, with_acl};

const CLIENT_IDS: [&str; 5] = ["c0", "c1", "c2", "c3", "c4"];
const MESSAGES: usize = 12;
const USERS: [&str; 4] = ["ada", "bob", "ada@acme", "bob@zenith"];
/// Names of the listeners, in the order of the configuration.
const LISTENERS: [&str; 3] = ["plain", "mounted", "qos0"];
/// Users, with the index of their listener and the prefix of their topics.
const PLACES: [(&str, usize, &str); 8] = [
    ("ada", 0, ""),
    ("bob", 0, ""),
    ("bob", 2, ""),
    ("ada", 1, "site/"),
    ("bob", 1, "site/"),
    ("ada@acme", 0, "$tenant/acme/"),
    ("ada@acme", 2, "$tenant/acme/"),
    ("bob@zenith", 0, "$tenant/zenith/"),
];
const RULES: [&str; 6] = [
    "topic read",
    "topic deny",
    "topic deny-read",
    "topic deny-write",
    "subscribe deny",
    "subscribe deny-exact",
];
const RULE_FILTERS: [&str; 6] = ["a/x", "a/+", "b", "site/a/x", "site/b", "site/a/#"];
const FILTERS: [&str; 11] = [
    "#",
    "a/#",
    "a/+",
    "a/x",
    "b",
    "+/a/x",
    "site/#",
    "$tenant/acme/#",
    "$share/g/a/#",
    "$share/g/b",
    "$share/h/a/x",
];
const TOPICS: [&str; 3] = ["a/x", "a/y", "b"];
/// Topics with which a client without a prefix reaches the others, or nearly does.
const FOREIGN_TOPICS: [&str; 4] = ["site", "site/a/x", "site/b", "$tenant/acme/a/x"];
const LEVELS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

#[test]
fn explanations_agree_with_real_subscriptions_and_deliveries() {
    let mut seen = BTreeSet::new();
    let mut seen_with_qos2 = BTreeSet::new();
    for seed in 0..scaled(16) {
        let mut random = Random(seed as u64);
        let daemon = start(&mut random, seed);
        let mut members = CLIENT_IDS.map(|id| Member::join(&daemon, &mut random, id));
        for member in &mut members {
            for topic in ["a/x", "b"] {
                seen.insert(("subscribe", member.try_subscription(&daemon, topic)));
            }
            for _ in 0..=random.below(3) {
                member.subscribe(&mut random);
            }
        }
        // The first two stay, so that there are publishers.
        for member in &mut members[2..] {
            if random.chance(60) {
                member.connection.take().expect("a connection").disconnect();
            }
        }
        let connected = members.iter().filter(|it| it.connection.is_some());
        daemon.expect_metric("clients_connected", connected.count() as u64);

        let mut claims = Vec::new();
        for message in 0..MESSAGES {
            claims.extend(publish(&daemon, &mut random, &mut members, message));
        }
        seen.extend(claims.iter().map(|it| (it.action(), it.arrives)));
        let with_qos2 = claims.iter().filter(|it| it.qos == Qos::ExactlyOnce);
        seen_with_qos2.extend(with_qos2.map(|it| (it.action(), it.arrives)));
        // Messages of shared subscriptions may still move between the members that return.
        Wait::seconds(20).ok(|| {
            members.iter_mut().for_each(|it| it.collect(&daemon));
            match claims.iter().find(|claim| !claim.holds(&members)) {
                Some(claim) => Err(format!(
                    "seed {seed}, {:?}: {}",
                    claim.qos, claim.explanation
                )),
                None => Ok(()),
            }
        });
    }
    assert_eq!(seen.len(), 6, "each action both passes and fails: {seen:?}");
    assert_eq!(
        seen_with_qos2.len(),
        4,
        "also with QoS 2: {seen_with_qos2:?}"
    );
}

/// Starts a broker with random settings and rules, and prints them for the case that the test fails.
fn start(random: &mut Random, seed: usize) -> Daemon {
    let mut acl = String::new();
    for user in USERS {
        acl += &format!("user {user}\ntopic readwrite #\n");
        if !user.contains('@') && random.chance(50) {
            acl += "topic readwrite $tenant/#\n";
        }
        for _ in 0..random.below(5) {
            acl += &format!("{} {}\n", random.pick(&RULES), random.pick(&RULE_FILTERS));
        }
        if random.chance(10) {
            acl += "subscribe deny-wildcards\n";
        }
    }
    let [plain, mounted, qos0] = LISTENERS.map(|name| format!("{LISTENER}name = '{name}'\n"));
    // With one worker, a message is in the queues of its subscribers when its publisher gets an answer.
    let toml = format!(
        "workers = 1\nsessions.queue_qos0 = {}\nsessions.upgrade_outgoing_qos = {}\n\
         tenants = [{{ name = 'acme' }}, {{ name = 'zenith' }}]\n\
         {plain}{mounted}mount_point = 'site/'\n{qos0}max_qos = 0\n",
        random.chance(30),
        random.chance(20),
    );
    let has_rules = random.chance(85);
    println!("seed {seed}\n{toml}");
    if has_rules {
        println!("{acl}");
        with_acl(&acl, &toml)
    } else {
        Daemon::start(&toml)
    }
}

/// Asks for the explanations of a random message, and then publishes it with its number as payload.
fn publish(
    daemon: &Daemon,
    random: &mut Random,
    members: &mut [Member],
    message: usize,
) -> Vec<Claim> {
    let connected = (0..members.len()).filter(|&at| members[at].connection.is_some());
    let from = random.pick(&Vec::from_iter(connected));
    let publisher = &members[from];
    let topic = if publisher.prefix.is_empty() && random.chance(40) {
        random.pick(&FOREIGN_TOPICS)
    } else {
        random.pick(&TOPICS)
    };
    let qos = publisher.pick_qos(random);
    let query = format!("client={}&topic={topic}", publisher.full_id());
    let published = explain(daemon, &query);
    let mut claims = vec![Claim {
        message,
        qos,
        receiver: None,
        arrives: published["arrives"] == true,
        explanation: format!("{query}: {published}"),
    }];
    let is_permitted = published["steps"][1]["passed"] == true;
    let mounted = format!("{}{topic}", publisher.prefix);
    for (at, receiver) in members.iter().enumerate() {
        // The question whether a client receives a topic is about the messages of others.
        if is_permitted
            && at != from
            && let Some(own) = mounted.strip_prefix(receiver.prefix)
        {
            let topic = if random.chance(50) {
                own.to_owned()
            } else {
                format!("{mounted}&mounted=true")
            };
            let query = format!("client={}&action=receive&topic={topic}", receiver.full_id());
            let received = explain(daemon, &query);
            let arrives = received["arrives"] == true;
            // That question assumes an acknowledged message. It can't know which member of a group has its turn, or which returns first.
            let is_certain = if arrives {
                qos != Qos::AtMostOnce && !receiver.has_group
            } else {
                receiver.connection.is_some() || !receiver.has_group
            };
            if is_certain {
                claims.push(Claim {
                    message,
                    qos,
                    receiver: Some(at),
                    arrives,
                    explanation: format!("{query}: {received}"),
                });
            }
        }
    }
    members[from].send(topic, message, qos);
    claims
}

/// Statement of an explanation about a message.
struct Claim {
    message: usize,
    /// QoS with which the message was published.
    qos: Qos,
    /// Index of the client that the statement is about; `None` for any client.
    receiver: Option<usize>,
    arrives: bool,
    explanation: String,
}

impl Claim {
    fn action(&self) -> &'static str {
        self.receiver.map_or("publish", |_| "receive")
    }

    fn holds(&self, members: &[Member]) -> bool {
        let receivers = self.receiver.map_or(members, |at| &members[at..=at]);
        self.arrives
            == receivers
                .iter()
                .any(|it| it.received.contains(&self.message))
    }
}

/// Client with a persistent session.
struct Member {
    device: Device<'static>,
    prefix: &'static str,
    /// `None` while the client is offline.
    connection: Option<Client>,
    has_group: bool,
    /// Numbers of the messages that have arrived.
    received: BTreeSet<usize>,
}

impl Member {
    fn join(daemon: &Daemon, random: &mut Random, client_id: &'static str) -> Self {
        let (user, listener, prefix) = random.pick(&PLACES);
        println!("{client_id} is {user} on {}", LISTENERS[listener]);
        let device = Device::new(client_id, user).on(listener).persistent();
        Member {
            device,
            prefix,
            connection: Some(device.connect(daemon)),
            has_group: false,
            received: BTreeSet::new(),
        }
    }

    /// Returns the client ID that the API uses.
    fn full_id(&self) -> String {
        match self.device.user.split_once('@') {
            Some((_, tenant)) => format!("$tenant/{tenant}/{}", self.device.client_id),
            None => self.device.client_id.into(),
        }
    }

    /// Returns the QoS of a message. `explain` assumes QoS 1 if the listener allows it, and must hold for QoS 2 as well.
    fn pick_qos(&self, random: &mut Random) -> Qos {
        match LISTENERS[self.device.listener] {
            "qos0" => Qos::AtMostOnce,
            _ => random.pick(&[Qos::AtLeastOnce, Qos::ExactlyOnce]),
        }
    }

    /// Compares a SUBACK with the explanation for a client without a session. Returns whether the subscription is granted.
    fn try_subscription(&mut self, daemon: &Daemon, topic: &str) -> bool {
        let is_granted = self.request(topic, SubscriptionOptions::default());
        self.connection().unsubscribe(&[topic]);
        let Device {
            client_id, user, ..
        } = self.device;
        let listener = LISTENERS[self.device.listener];
        let query = format!(
            "client={client_id}&user={user}&listener={listener}&action=receive&topic={topic}"
        );
        let explained = explain(daemon, &query);
        let is_refused = explained["steps"][1]["title"] == "Permission to subscribe";
        assert_ne!(is_refused, is_granted, "{query}: {explained}");
        is_granted
    }

    /// Subscribes to a random filter, unless the rules refuse it.
    fn subscribe(&mut self, random: &mut Random) {
        let filter = random.pick(&FILTERS);
        let is_shared = filter.starts_with("$share/");
        let options = SubscriptionOptions {
            qos: random.pick(&LEVELS),
            no_local: !is_shared && random.chance(30),
            ..SubscriptionOptions::default()
        };
        if self.request(filter, options) {
            println!(
                "{} subscribes to {filter} with {options:?}",
                self.device.client_id
            );
            self.has_group |= is_shared;
        }
    }

    /// Sends SUBSCRIBE, and returns whether it is granted.
    fn request(&mut self, filter: &str, options: SubscriptionOptions) -> bool {
        let reasons = self
            .connection()
            .subscribe_all(&[(filter, options)], Properties::EMPTY);
        reasons != [ReasonCode::NotAuthorized]
    }

    /// Publishes a message with its number as payload, and waits until the broker has routed or refused it.
    fn send(&mut self, topic: &str, message: usize, qos: Qos) {
        let client = self.connection();
        let payload = message.to_string();
        if qos != Qos::ExactlyOnce {
            client.publish(topic, payload.as_bytes(), qos);
            return;
        }
        client.send(&Packet::Publish(Publish {
            topic,
            payload: payload.as_bytes(),
            qos,
            packet_id: Some(id(1)),
            ..Publish::default()
        }));
        // A PUBREC that refuses the message ends the exchange.
        let (_, reason) = client.receive_answer().pubrec();
        if !reason.is_error() {
            client.pubrel(id(1));
            assert_eq!(client.receive_answer().pubcomp(), (1, ReasonCode::Success));
        }
    }

    fn connection(&mut self) -> &mut Client {
        self.connection.as_mut().expect("a connection")
    }

    /// Connects if necessary, and takes the queued messages.
    fn collect(&mut self, daemon: &Daemon) {
        let client = self
            .connection
            .get_or_insert_with(|| self.device.connect(daemon));
        // The first PINGRESP can overtake messages, because the broker reads before it delivers.
        for _ in 0..2 {
            client.send(&Packet::Pingreq);
            loop {
                let frame = client.receive();
                match frame.packet() {
                    Packet::Pingresp => break,
                    // The messages are fewer than the client's Receive Maximum, so none needs an acknowledgement.
                    Packet::Publish(publish) => {
                        let number = String::from_utf8_lossy(publish.payload).parse();
                        self.received.insert(number.expect("a number"));
                    }
                    other => panic!("neither a message nor PINGRESP: {other:?}"),
                }
            }
        }
    }
}

/// Generator of reproducible numbers (SplitMix64).
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}
