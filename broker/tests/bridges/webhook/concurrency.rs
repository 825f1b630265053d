//! Webhooks that send several requests at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Daemon, LISTENER, Wait};
use rustix::process::Signal;

use crate::dead_letters::expect_dead_letter;
use crate::status::{bridges_command, expect_status};

const WAIT: Wait = Wait::up_to(Duration::from_secs(60));

/// Web server that records the numbers that it accepts on each topic.
struct App {
    server: HttpServer,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    accepted: BTreeMap<String, Vec<u32>>,
    /// Topics in open requests.
    open: BTreeSet<String>,
    has_overlap: bool,
    requests: usize,
    most_requests: usize,
}

impl App {
    /// Starts the server. `status` gets the topics and numbers of a request, and may block.
    fn start(status: impl Fn(&[(String, u32)]) -> u16 + Send + Sync + 'static) -> App {
        let seen = Arc::<Mutex<Seen>>::default();
        let shared = seen.clone();
        let server = HttpServer::start(move |request| {
            let messages: Vec<(String, u32)> = serde_json::from_slice(&request.body).expect("JSON");
            let topics = BTreeSet::from_iter(messages.iter().map(|it| it.0.clone()));
            let mut seen = shared.lock().expect("no panic");
            seen.has_overlap |= !seen.open.is_disjoint(&topics);
            seen.open.extend(topics.clone());
            seen.requests += 1;
            seen.most_requests = seen.most_requests.max(seen.requests);
            drop(seen);
            let status = status(&messages);
            let mut seen = shared.lock().expect("no panic");
            seen.open.retain(|it| !topics.contains(it));
            seen.requests -= 1;
            for (topic, number) in messages.into_iter().filter(|_| status == 200) {
                seen.accepted.entry(topic).or_default().push(number);
            }
            ServerAction::Send(response(&format!("{status} Status"), "", ""))
        });
        App { server, seen }
    }

    fn config(&self, batch_messages: u16) -> String {
        format!(
            "{LISTENER}[[webhooks]]\nname = \"app\"\nurl = \"http://{}\"\ntopics = [\"+\"]\nqos = 2\nconcurrency = 4\n\
             batch_messages = {batch_messages}\nbatch_delay = \"0s\"\ntimeout = \"1h\"\nrestart_pause = \"10ms\"\n\
             restart_pause_max = \"50ms\"\nbody_template = \"[{{topic}}, {{payload}}]\"\ndead_letter_topic = \"dead\"\n",
            self.server.address
        )
    }

    fn broker(&self, batch_messages: u16) -> Daemon {
        let broker = Daemon::start(&self.config(batch_messages));
        broker.expect_metric("subscriptions", 1);
        broker
    }

    fn expect_open_requests(&self, count: usize) {
        WAIT.until("the requests are open", || {
            self.seen.lock().expect("no panic").requests == count
        });
    }

    /// Waits until exactly these numbers are accepted on a topic, in this order.
    fn expect(&self, topic: &str, numbers: impl Iterator<Item = u32>) {
        let numbers = Vec::from_iter(numbers);
        WAIT.ok(|| {
            let seen = self.seen.lock().expect("no panic");
            assert!(!seen.has_overlap, "a topic was in two requests");
            assert!(seen.most_requests <= 4, "{} requests", seen.most_requests);
            match seen.accepted.get(topic) {
                Some(accepted) if *accepted == numbers => Ok(()),
                other => Err(format!("{topic}: {other:?}")),
            }
        });
    }
}

fn publish(broker: &Daemon, topics: &[&str], numbers: Range<u32>, qos: Qos) {
    let mut client = broker.client("publisher");
    for number in numbers {
        for topic in topics {
            client.publish(topic, number.to_string().as_bytes(), qos);
        }
    }
    client.ping();
}

#[test]
fn topics_keep_their_order_through_retries_and_rejections() {
    static ANSWERS: AtomicBool = AtomicBool::new(false);
    let requests = AtomicUsize::new(0);
    let app = App::start(move |messages| {
        WAIT.until("the server may answer", || ANSWERS.load(Ordering::SeqCst));
        match requests.fetch_add(1, Ordering::SeqCst) % 3 {
            0 => 503,
            _ if messages.len() > 7 => 500,
            _ if messages.iter().any(|it| it.1 == 13) => 400,
            _ => 200,
        }
    });
    let (broker, topics) = (app.broker(7), ["a", "b", "c", "d", "e", "f", "g"]);
    let mut dead = broker.client("dead");
    dead.subscribe("dead", Qos::AtLeastOnce);
    publish(&broker, &topics, 0..15, Qos::ExactlyOnce);
    app.expect_open_requests(4);
    ANSWERS.store(true, Ordering::SeqCst);
    publish(&broker, &topics, 15..30, Qos::AtLeastOnce);
    for topic in topics {
        app.expect(topic, (0..30).filter(|it| *it != 13));
        dead.expect_message("dead", b"13");
    }
    expect_status(&broker, |it| it["queued_messages"] == 0);
}

#[test]
fn a_failing_topic_stops_no_other_and_waits_on_disk_until_it_is_skipped() {
    let app = App::start(|messages| {
        if messages.contains(&("bad".into(), 0)) {
            500
        } else {
            200
        }
    });
    let mut broker = app.broker(50);
    publish(&broker, &["bad"], 0..3, Qos::AtLeastOnce);
    // These messages exceed the window.
    publish(&broker, &["good"], 0..1500, Qos::AtMostOnce);
    app.expect("good", 0..1500);
    expect_status(&broker, |it| {
        it["state"] == "failing" && it["queued_messages"] == 3
    });
    publish(&broker, &["bad"], 3..5, Qos::AtLeastOnce);
    broker.crash();
    app.expect_open_requests(0);
    broker.start_again();
    let mut dead = broker.client("dead");
    dead.subscribe("dead", Qos::AtLeastOnce);
    expect_status(&broker, |it| it["blocking_message"]["topic"] == "bad");
    let (is_success, output) = bridges_command(&broker, &["--skip", "app"]);
    assert!(is_success, "{output}");
    expect_dead_letter(&mut dead, "app", "bad", b"0", "skipped by an operator");
    app.expect("bad", 1..5);
    expect_status(&broker, |it| it["state"] == "working");
}

#[test]
fn reload_and_shutdown_finish_open_requests_and_repeat_none() {
    static ANSWERS_BELOW: AtomicUsize = AtomicUsize::new(0);
    let app = App::start(|messages| {
        let may_answer = || (messages[0].1 as usize) < ANSWERS_BELOW.load(Ordering::SeqCst);
        WAIT.until("the server may answer", may_answer);
        200
    });
    let (mut broker, topics) = (app.broker(1), ["a", "b", "c"]);
    for topic in topics {
        publish(&broker, &[topic], 0..10, Qos::AtLeastOnce);
    }
    app.expect_open_requests(3);
    // The subscription of a second webhook shows that the reload has told the first one to stop.
    let (changed, address) = (app.config(1).replace("50ms", "60ms"), app.server.address);
    broker.configure(&format!(
        "{changed}[[webhooks]]\nname = \"new\"\nurl = \"http://{address}\"\ntopics = [\"new\"]\n"
    ));
    broker.signal(Signal::HUP);
    broker.expect_metric("subscriptions", 2);
    ANSWERS_BELOW.store(5, Ordering::SeqCst);
    broker.expect_log("configuration reloaded");
    topics.iter().for_each(|topic| app.expect(topic, 0..5));
    app.expect_open_requests(3);
    broker.signal(Signal::TERM);
    broker.expect_log("drain_timeout");
    ANSWERS_BELOW.store(10, Ordering::SeqCst);
    assert!(broker.wait().success());
    broker.start_again();
    topics.iter().for_each(|topic| app.expect(topic, 0..10));
}
