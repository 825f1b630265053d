//! Starts nodes of a test cluster on loopback and records their events.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use dunlin_peer::{
    Applicant, Authority, BoxFuture, CertificateIssuer, CertificateRequest, CertificateResponse,
    Channel, ClusterId, Identity, IssueError, JoinToken, LinkHandler, LinkStream, NodeId,
    PathHandlers, PeerStatus, QuicTransport, Transport,
};

/// Time limit for each event that a test waits for, with a large margin for busy machines.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);

pub enum Event {
    Connected(NodeId),
    Disconnected(NodeId, String),
    Frame(NodeId, Channel, Bytes),
    Stream(NodeId, LinkStream),
}

pub struct Cluster {
    pub authority: Arc<Authority>,
    pub token: JoinToken,
}

pub struct Node {
    pub id: NodeId,
    pub identity: Identity,
    pub quic: QuicTransport,
    pub address: SocketAddr,
    events: mpsc::Receiver<Event>,
}

pub fn id(number: u64) -> NodeId {
    NodeId(NonZeroU64::new(number).expect("not zero"))
}

impl Cluster {
    pub fn new(number: u128) -> Self {
        let authority =
            Authority::generate(ClusterId(number), SystemTime::now()).expect("an authority");
        let token = JoinToken::new(ClusterId(number), authority.fingerprint()).expect("a token");
        Self {
            authority: Arc::new(authority),
            token,
        }
    }

    pub fn identity(&self, number: u64) -> Identity {
        Identity::generate(&self.authority, id(number), SystemTime::now()).expect("an identity")
    }

    pub fn node(&self, number: u64) -> Node {
        self.start(self.identity(number))
    }

    pub fn start(&self, identity: Identity) -> Node {
        let (sender, events) = mpsc::channel();
        self.start_with(identity, Arc::new(EventSender(Mutex::new(sender))), events)
    }

    pub fn start_with(
        &self,
        identity: Identity,
        receiver: Arc<dyn LinkHandler>,
        events: mpsc::Receiver<Event>,
    ) -> Node {
        self.start_with_paths(identity, receiver, None, events)
    }

    pub fn start_with_paths(
        &self,
        identity: Identity,
        receiver: Arc<dyn LinkHandler>,
        paths: Option<PathHandlers>,
        events: mpsc::Receiver<Event>,
    ) -> Node {
        let registrar = Arc::new(TestIssuer {
            authority: self.authority.clone(),
            token: self.token.hash(),
        });
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let quic = QuicTransport::start(
            any,
            identity.clone(),
            receiver,
            paths,
            registrar,
            SOFTWARE.into(),
        )
        .expect("a free port");
        Node {
            id: identity.node(),
            identity,
            address: quic.local_address().expect("an address"),
            quic,
            events,
        }
    }
}

/// Connects all nodes with each other.
pub fn link(nodes: &[&Node]) {
    for node in nodes {
        for peer in nodes {
            node.add_peer(peer);
        }
    }
    for node in nodes {
        for _ in 1..nodes.len() {
            node.wait_connected();
        }
    }
}

impl Node {
    pub fn add_peer(&self, peer: &Node) {
        self.quic.set_peer(peer.id, vec![peer.address.to_string()]);
    }

    pub fn next_event(&self) -> Event {
        match self.events.recv_timeout(STEP_TIMEOUT) {
            Ok(event) => event,
            Err(RecvTimeoutError::Timeout) => panic!("nothing came: {:#?}", self.quic.status()),
            Err(RecvTimeoutError::Disconnected) => panic!("the node ended"),
        }
    }

    pub fn wait_connected(&self) -> NodeId {
        match self.next_event() {
            Event::Connected(peer) => peer,
            Event::Disconnected(_, why) => panic!("disconnected: {why}"),
            _ => panic!("a frame or stream before the link"),
        }
    }

    pub fn wait_disconnected(&self) -> (NodeId, String) {
        loop {
            if let Event::Disconnected(peer, why) = self.next_event() {
                return (peer, why);
            }
        }
    }

    pub fn next_frame(&self) -> (NodeId, Channel, Bytes) {
        match self.next_event() {
            Event::Frame(from, channel, frame) => (from, channel, frame),
            Event::Disconnected(_, why) => panic!("disconnected: {why}"),
            _ => panic!("no frame"),
        }
    }

    pub fn next_stream(&self) -> (NodeId, LinkStream) {
        match self.next_event() {
            Event::Stream(from, stream) => (from, stream),
            _ => panic!("no stream"),
        }
    }

    pub fn status(&self, peer: NodeId) -> PeerStatus {
        let status = self
            .quic
            .status()
            .into_iter()
            .find(|status| status.node == peer);
        status.expect("a peer")
    }

    /// Waits until the last connection error for `peer` contains `words`.
    pub fn wait_for_error(&self, peer: NodeId, words: &str) {
        let begin = Instant::now();
        loop {
            let error = self.status(peer).last_error;
            if error.as_ref().is_some_and(|error| error.contains(words)) {
                return;
            }
            assert!(
                begin.elapsed() < STEP_TIMEOUT,
                "not '{words}' but {error:?}"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

pub struct EventSender(pub Mutex<mpsc::Sender<Event>>);

impl EventSender {
    fn send(&self, event: Event) {
        // Sending fails once the test has finished and dropped the receiver, which doesn't matter.
        let _ = self.0.lock().expect("no panic").send(event);
    }
}

impl LinkHandler for EventSender {
    fn connected(&self, peer: NodeId) {
        self.send(Event::Connected(peer));
    }

    fn disconnected(&self, peer: NodeId, why: &str) {
        self.send(Event::Disconnected(peer, why.to_owned()));
    }

    fn frame_received(&self, from: NodeId, channel: Channel, frame: Bytes) {
        self.send(Event::Frame(from, channel, frame));
    }

    fn stream_opened(&self, from: NodeId, stream: LinkStream) {
        self.send(Event::Stream(from, stream));
    }
}

/// Software version reported by all test nodes.
pub const SOFTWARE: &str = "0.5.0 (5baadb12ac2c 2026-12-24)";

/// Test nodes never answer a certificate request with these details.
pub const NO_ANSWER: &[u8] = b"no answer";

/// Issues a certificate for node 100 to new nodes with the right token, and renews those of members.
struct TestIssuer {
    authority: Arc<Authority>,
    token: [u8; 32],
}

impl CertificateIssuer for TestIssuer {
    fn issue(
        &self,
        request: CertificateRequest,
    ) -> BoxFuture<Result<CertificateResponse, IssueError>> {
        if request.details == NO_ANSWER {
            return Box::pin(std::future::pending());
        }
        let node = match request.applicant {
            Applicant::New(token) if token == self.token => Ok(id(100)),
            Applicant::New(_) => Err("this token is not valid any more: make a new one".to_owned()),
            Applicant::Member(node) => Ok(node),
        };
        let authority = self.authority.clone();
        Box::pin(async move {
            let now = SystemTime::now();
            let certificate = authority.issue(node?, &request.key, now);
            Ok(CertificateResponse {
                certificate: certificate.map_err(|error| error.to_string())?,
                trust: authority.trust().clone(),
                answer: [b"hello ", request.details.as_ref()].concat().into(),
            })
        })
    }
}
