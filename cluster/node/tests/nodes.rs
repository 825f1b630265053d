//! Tests with several nodes on the loopback interface. Each node has a router, but no client
//! connections.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};

use dunlin_codec::{Qos, RetainHandling, SubscriptionOptions};
use dunlin_connection::{PreAuthenticated, SessionRequest};
use dunlin_log::MemoryDisk;
use dunlin_meta::{Command, TokenHash};
use dunlin_metrics::Registry;
use dunlin_node::{JoinToken, Node, NodeId, SessionPlacement, Settings, exchange_queues};
use dunlin_peer::{Authority, ClusterId, Identity};
use dunlin_router::ports::{Barrier, NoStore, PendingAcks, Store};
use dunlin_router::{
    AttachRequest, DetachRequest, Dispatch, Origin, Publication, Router, Session, SubscribeOutcome,
    SubscribeRequest,
};
use dunlin_session::SessionId;
use dunlin_store::DiskStore;
use dunlin_time::{Clock, Monotonic};
use dunlin_topic::{SubscriptionBuf, TopicName};
use tempfile::TempDir;
use tokio::time::timeout;

/// Timeout for each operation in these tests.
const TIMEOUT: Duration = Duration::from_secs(20);

struct Broker {
    router: Arc<Router>,
    node: Arc<Node>,
    address: SocketAddr,
    dispatch: RefCell<Dispatch>,
    directory: TempDir,
}

fn settings(name: &str, directory: &TempDir, address: SocketAddr) -> Settings {
    Settings {
        directory: directory.path().into(),
        listen: address,
        name: name.into(),
        zone: String::new(),
        addresses: vec![address.to_string()],
        threads: 1,
        lease: Duration::from_secs(5),
        secret: None,
        software: "0.5.0".into(),
        checks_store: false,
        has_access_document: false,
        restart: || panic!("the metadata log has diverged"),
    }
}

impl Broker {
    async fn start(name: &str, join: Option<(&Broker, &JoinToken)>) -> (Self, Option<JoinToken>) {
        let directory = TempDir::new().unwrap();
        let address = free_address();
        let token = match join {
            None => Some(dunlin_node::bootstrap(directory.path(), 2).unwrap()),
            Some((broker, token)) => {
                let seeds = [broker.address.to_string()];
                let settings = settings(name, &directory, address);
                dunlin_node::join(&settings, &seeds, token).await.unwrap();
                None
            }
        };
        (Self::run(name, directory, address).await, token)
    }

    /// Starts a node from an existing data directory.
    async fn run(name: &str, directory: TempDir, address: SocketAddr) -> Self {
        let broker = Self::launch(settings(name, &directory, address), directory);
        broker.wait_until_ready().await;
        broker
    }

    async fn wait_until_ready(&self) {
        let ready = timeout(TIMEOUT, self.node.wait_until_ready());
        ready.await.unwrap().unwrap();
    }

    async fn wait_for(&self, condition: impl Fn(&dunlin_node::ClusterView) -> bool) {
        let reached = async {
            while !condition(&self.node.view().await.unwrap()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(TIMEOUT, reached).await.unwrap();
    }

    fn launch(settings: Settings, directory: TempDir) -> Self {
        Self::launch_with_store(settings, directory, Arc::new(NoStore))
    }

    fn launch_with_store(settings: Settings, directory: TempDir, store: Arc<dyn Store>) -> Self {
        let metrics = Arc::new(Registry::default());
        let clock = Clock::start();
        let router = Router::new(Default::default(), clock, store, metrics.clone());
        let address = settings.listen;
        let node = Node::start(settings, &router, clock, None).unwrap();
        // Drives the connections of the only worker to other nodes, as its thread does.
        tokio::spawn(router.cluster().unwrap().attach_worker(0).unwrap());
        Broker {
            dispatch: RefCell::new(router.dispatch(Some(0), metrics.register_thread())),
            router,
            node,
            address,
            directory,
        }
    }

    async fn session(&self, client_id: &str) -> Arc<Session> {
        self.session_with_expiry(client_id, 0).await
    }

    async fn session_with_expiry(&self, client_id: &str, session_expiry: u32) -> Arc<Session> {
        let request = AttachRequest {
            client_id: &client_id.into(),
            clean_start: true,
            session_expiry,
            will: None,
            worker: 0,
            connection_number: u64::MAX,
            claimant: None,
        };
        self.router
            .attach(request, &self.dispatch)
            .await
            .unwrap()
            .session
    }

    fn end(&self, session: &Arc<Session>) {
        let request = DetachRequest::default();
        let mut dispatch = self.dispatch.borrow_mut();
        self.router
            .detach(session, request, self.router.now(), &mut dispatch);
    }

    /// Places a client that requests a persistent session, which must not be on another node.
    async fn place(&self, client_id: &str) -> SessionPlacement {
        let request = SessionRequest {
            client_id,
            clean_start: false,
            is_persistent: true,
            is_relayed: false,
            may_be_foreign: false,
            has_other_mount_points: false,
            client: &PreAuthenticated::default(),
        };
        let found = timeout(TIMEOUT, self.node.find_session(request)).await;
        let placement = found.unwrap().unwrap();
        assert!(matches!(placement, SessionPlacement::Local(_)));
        placement
    }

    /// Subscribes a session to a filter, and waits until all nodes know the subscription.
    async fn subscribe(&self, session: &Arc<Session>, filter: &str) {
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new(filter).unwrap(),
            options: SubscriptionOptions {
                qos: Qos::ExactlyOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::DoNotSend,
            },
            identifier: None,
            unchecked: false,
        };
        let subscribed = {
            let dispatch = self.dispatch.borrow();
            self.router.subscribe(session, request, dispatch.counters())
        };
        let SubscribeOutcome::Done(barrier) = subscribed else {
            panic!("too many subscriptions");
        };
        timeout(TIMEOUT, self.passes(barrier)).await.unwrap();
    }

    async fn passes(&self, barrier: Barrier) {
        poll_fn(|context| {
            if self.router.wake_on_barrier(barrier, context.waker()) {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }

    /// Publishes a message, and waits until the other nodes have confirmed it if its QoS is not 0.
    async fn publish(&self, topic: &str, payload: &[u8], qos: Qos) -> usize {
        let (matched, receipt) = {
            let mut dispatch = self.dispatch.borrow_mut();
            let published = dispatch.publish(Publication {
                topic: TopicName::new(topic).unwrap(),
                publisher: SessionId::SERVER,
                qos,
                retain: false,
                expires: None,
                forwarded: &[],
                provenance: &[],
                payload,
                origin: Origin::Untracked,
            });
            let receipt = dispatch.take_pending_acks();
            dispatch.flush();
            // Delivers messages to the mailboxes of sessions, as a worker thread does.
            let context = &mut Context::from_waker(Waker::noop());
            while dispatch.poll_mailboxes(context).is_ready() {}
            (published.unwrap().matched, receipt)
        };
        if let Some(receipt) = receipt {
            timeout(TIMEOUT, confirmed(&receipt)).await.unwrap();
        }
        matched
    }
}

async fn confirmed(receipt: &PendingAcks) {
    poll_fn(|context| {
        if receipt.wake_on_complete(context.waker()) {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

/// Returns an address with a port that was free a moment ago.
fn free_address() -> SocketAddr {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.local_addr().unwrap()
}

async fn receive(broker: &Broker, session: &Session) -> Vec<u8> {
    let mut batch = VecDeque::new();
    let taken = poll_fn(|context| {
        // Delivers messages from the mailbox to the session, as its worker thread does.
        while broker
            .dispatch
            .borrow_mut()
            .poll_mailboxes(context)
            .is_ready()
        {}
        session.take(1, usize::MAX, &mut batch, context.waker());
        match batch.pop_front() {
            Some(delivery) => Poll::Ready(delivery.message.payload().to_vec()),
            None => Poll::Pending,
        }
    });
    timeout(TIMEOUT, taken).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_begins_while_the_previous_one_ends_is_in_the_metadata_log() {
    let directory = TempDir::new().unwrap();
    let token = dunlin_node::bootstrap(directory.path(), 2).unwrap();
    let disk = Arc::new(MemoryDisk::default());
    let sessions = DiskStore::open(disk, Default::default(), &mut |_| ()).unwrap();
    let settings = settings("one", &directory, free_address());
    let one = Broker::launch_with_store(settings, directory, Arc::new(sessions));
    one.wait_until_ready().await;
    let generation = async || {
        let view = one.node.view().await.unwrap();
        let mut sessions = view.state.sessions();
        sessions.next().map(|(_, session)| session.generation.0)
    };
    let final_generation = async || {
        // Proposals are applied in their order, and this one has no effect.
        let token = TokenHash([0; 32]);
        let barrier = one.node.propose(Command::RevokeToken { token });
        let _ = timeout(TIMEOUT, barrier).await.unwrap();
        generation().await
    };

    // A second node joins between the placement and the creation of the session.
    let placement = one.place("client").await;
    let (two, _) = Broker::start("two", Some((&one, &token))).await;
    let session = one.session_with_expiry("client", 60).await;
    drop(placement);
    let first = final_generation().await;
    assert!(first.is_some());

    // The previous session ends after the client was placed with its entry.
    let placement = one.place("client").await;
    one.end(&session);
    let session = one.session_with_expiry("client", 60).await;
    drop(placement);
    assert_eq!(final_generation().await, first);

    // The client is placed while the entry is ending.
    one.end(&session);
    let placement = one.place("client").await;
    let second = generation().await;
    assert!(second > first, "the placement waits for a new entry");
    assert_eq!(final_generation().await, second);

    // The client is refused after its placement.
    drop(placement);
    assert_eq!(final_generation().await, None);
    for broker in [&one, &two] {
        broker.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_exchange_messages() {
    let (one, token) = Broker::start("one", None).await;
    let token = token.unwrap();
    let early = one.session("early").await;
    one.subscribe(&early, "early/#").await;
    let (two, _) = Broker::start("two", Some((&one, &token))).await;
    let (three, _) = Broker::start("three", Some((&one, &token))).await;
    // The client `early` subscribed before the other nodes joined.
    assert_eq!(three.publish("early/bird", b"0", Qos::AtLeastOnce).await, 1);
    assert_eq!(receive(&one, &early).await, b"0");
    let late = two.session("late").await;
    two.subscribe(&late, "late/+").await;
    for (number, qos) in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce]
        .iter()
        .enumerate()
    {
        let payload = [number as u8];
        assert_eq!(one.publish("late/riser", &payload, *qos).await, 1);
        assert_eq!(receive(&two, &late).await, payload);
    }
    assert_eq!(three.publish("nobody", b"", Qos::AtLeastOnce).await, 0);
    // All three nodes become Raft voters.
    let vote = async {
        while one.node.view().await.unwrap().voters.len() < 3 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, vote).await.unwrap();
    // Any node can request another leader.
    let leader = async || one.node.view().await.unwrap().leader;
    let before = leader().await;
    let nodes = [&one, &two, &three].map(|broker| &broker.node);
    let follower = nodes.iter().find(|node| Some(node.id()) != before);
    let changed = async {
        while leader().await.is_none_or(|leader| Some(leader) == before) {
            follower.unwrap().transfer_leadership();
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    timeout(TIMEOUT, changed).await.unwrap();
    for broker in [&one, &two, &three] {
        broker.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_connects_for_queued_messages_only_with_a_lease() {
    let (one, token) = Broker::start("one", None).await;
    let (two, _) = Broker::start("two", Some((&one, &token.unwrap()))).await;
    // The node would renew the lease of its own router.
    let store = Arc::new(NoStore);
    let router = Router::new(Default::default(), Clock::start(), store, Arc::default());
    router.serve_until(Monotonic(0));
    let (sender, mut attempts) = tokio::sync::mpsc::unbounded_channel();
    let connect = move || {
        sender.send(()).unwrap();
        Ok(tokio::io::empty())
    };
    let tasks = tokio::task::LocalSet::new();
    tasks.spawn_local(exchange_queues(one.node.clone(), router.clone(), connect));
    let three_checks = Duration::from_millis(350);
    let attempt = timeout(three_checks, attempts.recv());
    tasks.run_until(attempt).await.unwrap_err();

    router.serve_until(Monotonic(u64::MAX));
    let attempt = timeout(TIMEOUT, attempts.recv());
    assert_eq!(tasks.run_until(attempt).await, Ok(Some(())));
    for broker in [&one, &two] {
        broker.node.stop().await;
    }
}

/// Creates a node in an empty data directory and joins it to the cluster of the node at `seed`.
/// Fails if `seed` is empty.
async fn join(directory: &TempDir, seed: &str, token: &JoinToken) -> std::io::Result<NodeId> {
    let seeds = [seed.to_owned()];
    let settings = settings("late", directory, free_address());
    let joined = dunlin_node::join(&settings, &seeds, token);
    timeout(TIMEOUT, joined).await.unwrap()?;
    Ok(Identity::load(directory.path())?.unwrap().node())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_admits_one_node_which_may_repeat_its_request() {
    let (one, _) = Broker::start("one", None).await;
    let seed = one.address.to_string();
    let token = one.node.new_token(1).await.unwrap();
    let directory = TempDir::new().unwrap();
    let applicant = directory.path().join("applicant");
    join(&directory, "", &token).await.unwrap_err();
    let asked_as = std::fs::read(&applicant).unwrap();
    let id = join(&directory, &seed, &token).await.unwrap();
    assert!(!applicant.exists());

    let other = TempDir::new().unwrap();
    let refusal = join(&other, &seed, &token).await.unwrap_err().to_string();
    let used = "this token has been used; make a new one with `dunlin cluster token`";
    assert!(refusal.ends_with(used), "{refusal}");

    // Simulates a joining node that crashed before the response to its request arrived.
    let again = TempDir::new().unwrap();
    std::fs::write(again.path().join("applicant"), &asked_as).unwrap();
    assert_eq!(join(&again, &seed, &token).await.unwrap(), id);

    // After the joined node has started, no other node can get a certificate with its ID.
    let two = Broker::run("two", again, free_address()).await;
    let copy = TempDir::new().unwrap();
    std::fs::write(copy.path().join("applicant"), &asked_as).unwrap();
    let refusal = join(&copy, &seed, &token).await.unwrap_err().to_string();
    assert!(
        refusal.contains("belongs to two, which is already a member"),
        "{refusal}"
    );
    for broker in [&one, &two] {
        broker.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_certificate_is_renewed() {
    expect_renewal(SystemTime::now() - Duration::from_secs(80 * 86_400)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_from_the_future_is_renewed() {
    expect_renewal(SystemTime::now() + Duration::from_secs(365 * 86_400)).await;
}

async fn expect_renewal(issued_at: SystemTime) {
    let directory = TempDir::new().unwrap();
    let authority = Authority::generate(ClusterId(1), issued_at).unwrap();
    let node = NodeId(NonZeroU64::MIN);
    let identity = Identity::generate(&authority, node, issued_at).unwrap();
    authority.save(directory.path()).unwrap();
    identity.save(directory.path()).unwrap();
    let broker = Broker::run("one", directory, free_address()).await;
    let renewed = async {
        let directory = broker.directory.path();
        let newer = || Identity::load(directory).unwrap().unwrap().valid_until();
        while newer() == identity.valid_until() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, renewed).await.unwrap();
    broker.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarts_do_not_extend_the_first_token() {
    let (one, token) = Broker::start("one", None).await;
    let logged = async {
        while one.directory.path().join("token").exists() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, logged).await.unwrap();
    let token = token.unwrap();
    let hash = TokenHash(token.hash());
    let knows = async |broker: &Broker| {
        let state = broker.node.view().await.unwrap().state;
        state.tokens().any(|(known, _)| known == hash)
    };
    assert!(knows(&one).await);
    // The join token admits several nodes, so the metadata log contains several hashes for it. All
    // are revoked.
    for (token, _) in one.node.view().await.unwrap().state.tokens() {
        let revoke = Command::RevokeToken { token };
        one.node.propose(revoke).await.unwrap();
    }
    one.node.stop().await;
    let one = Broker::run("one", one.directory, free_address()).await;
    // This command is applied after all commands that the restarted node proposes at its start.
    let any = Command::Voters { count: 3 };
    one.node.propose(any).await.unwrap();
    assert!(!knows(&one).await);
    // A refused join attempt adds nothing to the metadata log.
    let proposals = async || one.node.view().await.unwrap().proposal_count;
    let (before, seeds) = (proposals().await, [one.address.to_string()]);
    let directory = TempDir::new().unwrap();
    let joined = dunlin_node::join(
        &settings("late", &directory, free_address()),
        &seeds,
        &token,
    )
    .await;
    let refusal = joined.unwrap_err().to_string();
    assert!(refusal.contains("revoked"), "{refusal}");
    assert_eq!(proposals().await, before);
    one.node.stop().await;
}

const SEGMENT: &str = "log/0000000000000001.log";

fn flip_bit(directory: &TempDir, name: &str, offset: u64) {
    let mut options = std::fs::File::options();
    let file = options
        .read(true)
        .write(true)
        .open(directory.path().join(name))
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_gets_its_log_back_and_comes_up_after_its_check() {
    let (one, token) = Broker::start("one", None).await;
    let (two, _) = Broker::start("two", Some((&one, &token.unwrap()))).await;
    one.node.stop().await;
    let id = one.node.id();
    std::fs::remove_dir_all(one.directory.path().join("log")).unwrap();
    for name in Identity::FILES {
        flip_bit(&one.directory, name, 500);
    }
    let mut settings = settings("one", &one.directory, free_address());
    settings.checks_store = true;
    let one = Broker::launch(settings, one.directory);
    one.wait_for(|view| view.is_current && view.leader == Some(id))
        .await;
    let view = one.node.view().await.unwrap();
    assert_eq!((view.me, view.is_up), (id, false));
    assert_eq!(view.state.members().count(), 2);
    one.node.announce_node_as_up();
    for broker in [&two, &one] {
        broker.wait_until_ready().await;
        broker.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_member_starts_with_a_damaged_log() {
    let (one, _) = Broker::start("one", None).await;
    one.node.stop().await;
    flip_bit(&one.directory, SEGMENT, 100);
    let again = Broker::run("one", one.directory, free_address()).await;
    assert_eq!(again.node.id(), one.node.id());
    again.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_writes_damaged_files_again() {
    let (one, _) = Broker::start("one", None).await;
    let cluster = one.node.view().await.unwrap().state.cluster().copied();
    let damaged = [SEGMENT, "roster.copy", "node.pem", "authority.pem"];
    for name in damaged {
        flip_bit(&one.directory, name, 30);
    }
    assert_eq!(one.node.scrubber().scrub_all().unwrap().repaired, damaged);
    std::fs::remove_file(one.directory.path().join("log/end")).unwrap();
    assert_eq!(
        one.node.scrubber().scrub_all().unwrap().repaired,
        ["log/end"]
    );
    assert!(one.node.scrubber().scrub_all().unwrap().repaired.is_empty());
    one.node.stop().await;
    let one = Broker::run("one", one.directory, free_address()).await;
    assert_eq!(
        one.node.view().await.unwrap().state.cluster().copied(),
        cluster
    );
    one.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_rules_admits_others_only_after_their_import() {
    let directory = TempDir::new().unwrap();
    let token = dunlin_node::bootstrap(directory.path(), 2).unwrap();
    let restored = Settings {
        has_access_document: true,
        ..settings("one", &directory, free_address())
    };
    let one = Broker::launch(restored, directory);
    one.wait_until_ready().await;

    let empty = TempDir::new().unwrap();
    let early = settings("early", &empty, free_address());
    let refused = dunlin_node::join(&early, &[one.address.to_string()], &token).await;
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("managed users"), "{error}");

    let import = Command::ImportAccess {
        version: 9,
        offset: 0,
        total: 1,
        entries: [("rule/1".into(), "deny".into())].into(),
    };

    one.node.propose(import).await.unwrap();
    let (two, _) = Broker::start("two", Some((&one, &token))).await;
    assert_eq!(dunlin_entries::SharedLog::latest(&*two.node).version, 9);
    for broker in [&one, &two] {
        broker.node.stop().await;
    }
}
