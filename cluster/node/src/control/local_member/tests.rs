mod failover;
mod lookups;

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Wake, Waker};

use dunlin_log::{MemoryDisk, Options};
use dunlin_meta::{
    ClientHash, ClusterIdentity, Epoch, NodeInfo, Refusal, StoreId, TokenHash, UnixTime, Versions,
};
use dunlin_metrics::Registry;
use dunlin_router::ports::{Barrier, NoStore, Store};
use dunlin_router::{AttachRequest, DetachRequest};
use dunlin_session::SessionState;
use dunlin_store::DiskStore;
use dunlin_time::Clock;
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::oneshot;

use super::*;
use crate::clients::claims::Claims;
use crate::clients::session_directory::SessionDirectory;
use crate::clients::stored_sessions::StoredSessions;
use crate::clients::wills::Wills;
use crate::control::service::NodeState;
use crate::frames::clients::{NodeEpoch, StoreWill, WillContent, WillFrame, WillId};
use crate::frames::control::{BulkFrame, RetainedDifferences, RetainedDigests};
use crate::frames::decode;
use crate::messages::interests::InterestTable;
use crate::messages::peers::Peers;
use crate::messages::routing_table::RoutingTable;
use crate::testing::{MockTransport, id};

const NEWEST: u16 = Versions::SUPPORTED.newest;

fn node(number: u64) -> NodeInfo {
    NodeInfo {
        id: id(number),
        name: number.to_string(),
        addresses: Vec::new(),
        zone: String::new(),
        // Some tests apply the entries of an old log.
        versions: Versions {
            oldest: 1,
            ..Versions::SUPPORTED
        },
    }
}

/// Creates a cluster with one node, which is up.
fn bootstrap(store: Arc<dyn Store>, version: u16) -> LocalMember {
    bootstrap_with(Arc::default(), store, version)
}

fn bootstrap_with(
    transport: Arc<MockTransport>,
    store: Arc<dyn Store>,
    version: u16,
) -> LocalMember {
    let clock = Clock::start();
    let router = Router::new(
        Default::default(),
        clock,
        store,
        Arc::new(Registry::default()),
    );
    let claims = Claims::new(
        id(1),
        transport.clone(),
        unbounded_channel().0,
        Arc::default(),
    );
    let (claims, directory) = (Arc::new(claims), Arc::new(SessionDirectory::default()));
    let routing = Arc::new(RoutingTable::new(
        dunlin_meta::NodeId(std::num::NonZeroU64::MIN),
        clock,
        claims.queued.clone(),
    ));
    let attaching = claims.attaching.clone();
    let effects = Effects {
        moves: Arc::new(crate::SessionMoves::new(0)),
        me: id(1),
        peers: Peers::new(
            id(1),
            router.clone(),
            routing.clone(),
            transport.clone(),
            1,
            1,
        ),
        sessions: StoredSessions::new(router.clone(), claims.clone(), directory.clone()),
        directory,
        claims,
        wills: Arc::new(Wills::new(
            id(1),
            transport.clone(),
            attaching,
            unbounded_channel().0,
        )),
        interests: Arc::new(InterestTable::new()),
        routing,
        is_ready: false,
        must_propose_ready: false,
    };
    let mut member = LocalMember::new(Proposals::new(node(1), 0), effects, router, transport);
    let cluster = ClusterIdentity {
        id: 1,
        client_id_key: [2; 16],
    };
    let mut first_node = node(1);
    first_node.versions.newest = version;
    write(
        &mut member,
        &Proposal::Bootstrap {
            cluster,
            first_node,
        },
    );
    up(&mut member, 1);
    member
}

/// Applies a proposal as the next log entry.
pub(crate) fn write(member: &mut LocalMember, proposal: &Proposal) {
    let index = member.state_machine.state().last_applied() + 1;
    let entry = Committed::Proposal(index, proposal.encode());
    member.apply(entry).expect("this version wrote it");
}

fn up(member: &mut LocalMember, number: u64) {
    let known = member
        .state_machine
        .state()
        .member(id(number))
        .expect("a member");
    let proposal = Proposal::Up {
        node: node(number),
        previous_epoch: known.epoch,
        process: 0,
    };
    write(member, &proposal);
}

pub(crate) fn command(member: &mut LocalMember, from: u64, command: Command) {
    let known = member
        .state_machine
        .state()
        .member(id(from))
        .expect("a member");
    let proposal = Proposal::Batch {
        node: id(from),
        epoch: known.epoch,
        sequence: known.sequence + 1,
        commands: vec![command],
    };
    write(member, &proposal);
}

#[test]
fn a_batch_contained_in_a_snapshot_is_complete() {
    let mut member = bootstrap(Arc::new(NoStore), NEWEST);
    let (reply, mut outcome) = oneshot::channel();
    let command = Command::Voters { count: 5 };
    member.proposals.push(command, Some(reply));
    member.proposals.record_last_subscription_change(Barrier(1));
    member
        .proposals
        .prepare_batch(member.state_machine.state().version());
    member.replace_state(member.state_machine.state().clone());
    assert!(!member.proposals.can_propose());

    let proposal = member
        .proposals
        .next_to_send(Instant::now())
        .expect("a batch");
    let proposal = Proposal::decode(&proposal).expect("this version encoded it");
    let mut state = member.state_machine.state().clone();
    state.apply(3, proposal).expect("it is the next");
    member.replace_state(state);
    assert!(member.proposals.can_propose());
    assert_eq!(outcome.try_recv(), Ok(Err(Refusal::AlreadyApplied)));
    assert!(member.barriers.is_logged(Barrier(1)));
}

#[test]
fn a_node_that_was_removed_before_a_snapshot_is_refused_as_removed() {
    let mut other = three_nodes();
    command(&mut other, 1, Command::Remove { node: id(3) });
    let transport = Arc::new(MockTransport::default());
    let mut member = bootstrap_with(transport.clone(), Arc::new(NoStore), NEWEST);
    member.replace_state(other.state_machine.state().clone());
    assert_eq!(*transport.removed_peers.lock(), [id(3)]);
}

#[test]
fn entries_that_a_snapshot_already_contains_are_skipped() {
    let mut member = three_nodes();
    let index = member.state_machine.state().last_applied();
    let up = Proposal::Up {
        node: node(3),
        previous_epoch: Epoch(index),
        process: 1,
    };
    let applied = member.apply(Committed::Proposal(index - 1, up.encode()));
    applied.expect("this version wrote it");
    assert_eq!(member.state_machine.state().last_applied(), index);
}

#[test]
fn an_entry_of_a_newer_version_is_a_fatal_error() {
    let member = &mut three_nodes();
    let before = member.state_machine.state().last_applied();
    let entry = Committed::Proposal(before + 1, vec![0xff, 1, 2]);
    let error = member.apply(entry).expect_err("no version can read it");
    let text = error.to_string();
    assert!(text.contains(&format!("entry {}", before + 1)), "{text}");
    assert_eq!(member.state_machine.state().last_applied(), before);
}

#[test]
fn a_command_that_older_members_do_not_support_is_refused() {
    let mut member = bootstrap(Arc::new(NoStore), NEWEST);
    let (reply, mut outcome) = oneshot::channel();
    let command = Command::Voters { count: 5 };
    member.proposals.push(command, Some(reply));
    // Cluster version 0 supports no command, as if all members were too old for this one.
    member.proposals.prepare_batch(0);
    assert_eq!(
        outcome.try_recv(),
        Ok(Err(Refusal::RequiresNewerVersion { version: 0 }))
    );
    assert!(member.proposals.can_propose());
}

#[test]
fn readiness_does_not_carry_over_to_the_next_process() {
    let mut member = bootstrap(Arc::new(NoStore), NEWEST);
    let serves = |member: &mut LocalMember| {
        command(member, 1, Command::Ready);
        member.serve_until(LeaseEnd::NEVER, Duration::from_secs(5));
        *member.service.subscribe().borrow() == NodeState::Ready
    };
    let previous_epoch = member.proposals.epoch;
    let (node, process) = (node(1), 1);
    let earlier = Proposal::Up {
        node,
        previous_epoch,
        process,
    };
    write(&mut member, &earlier);
    assert!(!serves(&mut member));
    up(&mut member, 1);
    assert!(serves(&mut member));
}

/// Sets the node that serves a session store, and the follower that keeps its replica.
fn follow(member: &mut LocalMember, store_id: StoreId, owner: u64, follower: u64) {
    let incarnation = member
        .state_machine
        .state()
        .store(store_id)
        .expect("a store")
        .incarnation;
    let named = Command::AssignStore {
        store: store_id,
        incarnation,
        owner: id(owner),
        follower: Some(id(follower)),
    };
    command(member, owner, named);
}

/// Creates a cluster and returns the state machine of one of its three nodes.
pub(crate) fn three_nodes() -> LocalMember {
    add_two_nodes(bootstrap(Arc::new(NoStore), NEWEST))
}

fn add_two_nodes(mut member: LocalMember) -> LocalMember {
    let (token, now, expires) = (TokenHash([1; 32]), UnixTime(1), UnixTime(2));
    let add = Command::AddToken {
        token,
        now,
        expires,
    };
    command(&mut member, 1, add);
    for number in [2, 3] {
        let node = node(number);
        command(&mut member, 1, Command::Join { node, token, now });
        up(&mut member, number);
    }
    member
}

#[test]
fn a_waiting_node_refuses_a_removal_that_it_cannot_propose() {
    let mut member = three_nodes();
    member.proposals.checks_store = true;
    let (reply, mut outcome) = oneshot::channel();
    member.request(vec![Command::Remove { node: id(2) }], reply);
    assert!(matches!(outcome.try_recv(), Ok(Err(_))));
}

#[tokio::test]
async fn a_node_is_ready_once_stale_sessions_are_deleted_durably() {
    let files = Arc::new(MemoryDisk::default());
    let store = DiskStore::open(files, Options::default(), &mut |_| ()).expect("an empty disk");
    let store = Arc::new(store);
    let member = &mut add_two_nodes(bootstrap(store.clone(), NEWEST));
    let router = member.router.clone();
    let dispatch = RefCell::new(router.dispatch(None, Arc::default()));
    let client_id = "client".into();
    let request = AttachRequest {
        client_id: &client_id,
        clean_start: true,
        session_expiry: 60,
        will: None,
        worker: 0,
        connection_number: 1,
        claimant: None,
    };
    let attached = router.attach(request, &dispatch).await;
    let departure = DetachRequest {
        state: SessionState::default(),
        session_expiry: 60,
        will: None,
    };
    let session = attached.expect("a new session").session;
    router.detach(
        &session,
        departure,
        router.now(),
        &mut dispatch.borrow_mut(),
    );

    let store_id = StoreId::new(1).expect("not 0");
    let client = member
        .effects
        .directory
        .client_hash(&client_id)
        .expect("a cluster");
    command(
        member,
        1,
        Command::BeginSession {
            client,
            store: store_id,
        },
    );
    let (node, epoch) = (id(1), member.proposals.epoch);
    command(member, 2, Command::Down { node, epoch });
    let generation = member
        .state_machine
        .state()
        .session(client)
        .expect("a session")
        .generation;
    command(member, 2, Command::EndSession { client, generation });
    up(member, 1);
    assert!(!member.effects.sessions.is_cleanup_complete());
    router
        .evict(&client_id, &dispatch)
        .await
        .expect("not connected");
    assert!(!member.effects.sessions.is_cleanup_complete());
    store.commit().expect("there is room");
    assert!(member.effects.sessions.is_cleanup_complete());
}

#[test]
fn wills_of_nodes_that_failed_earlier_are_not_published() {
    for is_up in [true, false] {
        let member = &mut three_nodes();
        if !is_up {
            let (node, previous_epoch, process) = (node(1), member.proposals.epoch, 1);
            let earlier = Proposal::Up {
                node,
                previous_epoch,
                process,
            };
            write(member, &earlier);
        }
        let (due, mut published) = unbounded_channel();
        let attaching = member.effects.claims.attaching.clone();
        let wills = Wills::new(id(1), member.transport.clone(), attaching, due);
        if is_up {
            wills.handle_own_node_up(member.proposals.epoch);
        }
        let (node, epoch) = (
            id(2),
            member
                .state_machine
                .state()
                .member(id(2))
                .expect("a member")
                .epoch,
        );
        let owner = NodeEpoch { node, epoch };
        wills.node_up(owner, true);
        let request = StoreWill {
            id: WillId { owner, number: 1 },
            receiver_epoch: member.proposals.epoch,
            earlier_backups: Vec::new(),
            client_id: "meter".into(),
            will: WillContent {
                flags: 0,
                expiry: 0,
                topic: "gone".into(),
                forwarded: Vec::new(),
                payload: Vec::new(),
            },
        };
        let frame = WillFrame::StoreForAdoption {
            sender: request.id.owner,
            request,
            identity: String::new(),
            later_backups: Vec::new(),
        };
        wills.receive(node, frame);
        member.effects.wills = Arc::new(wills);
        command(member, 3, Command::Down { node, epoch });
        assert_eq!(published.try_recv().is_ok(), is_up);
    }
}

/// A process that repairs its store has no retained messages, and an empty page would complete the other node's copy.
#[test]
fn a_request_for_retained_messages_waits_until_the_process_is_up() {
    let mut member = three_nodes();
    let transport = Arc::new(MockTransport::default());
    member.retained_sync = RetainedSync::new(member.router.clone(), transport.clone());
    member.proposals.handle_own_node_down();
    let now = Instant::now();
    let request = RetainedDigests {
        number: 7,
        after: String::new(),
        range_ends: Vec::new(),
        last: None,
        digests: Vec::new(),
    };
    let request = BulkFrame::CompareRetained { request };
    let received = member.retained_sync.receive(id(2), request, now);
    received.expect("a valid frame");
    member.sync_retained(|_| false, now);
    assert!(transport.take().is_empty());

    up(&mut member, 1);
    member.sync_retained(|_| false, now);
    let mut frames = transport.take().into_iter();
    let response = frames.find_map(|(node, frame)| match decode(&frame) {
        Ok(BulkFrame::ComparedRetained { response }) => Some((node, response)),
        _ => None,
    });
    let (node, response) = response.expect("a response");
    assert_eq!((node, response.number), (id(2), 7));
    assert!(!response.is_complete);
}

#[test]
fn retained_messages_are_copied_twice_if_a_node_learns_late_of_this_one() {
    let mut member = three_nodes();
    let transport = Arc::new(MockTransport::default());
    let mut sync = RetainedSync::new(member.router.clone(), transport.clone());
    member.proposals.handle_own_node_down();
    up(&mut member, 1);
    let (state, begin) = (member.state_machine.state(), Instant::now());
    // Answers all requests with empty pages, and returns the nodes that were asked.
    let mut copy = |knowing: &[u64], seconds| {
        let applied = knowing.iter().map(|node| (id(*node), u64::MAX)).collect();
        let (now, mut asked) = (begin + Duration::from_secs(seconds), Vec::new());
        for _ in 0..3 {
            sync.poll(state, id(1), &applied, |_| false, now);
            for (node, frame) in transport.take() {
                let Ok(BulkFrame::CompareRetained { request }) = decode(&frame) else {
                    continue;
                };
                let response = RetainedDifferences {
                    number: request.number,
                    last: None,
                    equal: Vec::new(),
                    messages: Vec::new(),
                    is_complete: false,
                    partial_store: None,
                    newest_stamp: 0,
                    are_all_needed: false,
                    covered: Vec::new(),
                };
                let page = BulkFrame::ComparedRetained { response };
                sync.receive(node, page, now).expect("a valid frame");
                asked.push(node);
            }
        }
        asked.sort();
        (asked, sync.may_serve)
    };
    assert_eq!(copy(&[2], 0), (vec![], false));
    assert_eq!(copy(&[2], 1), (vec![id(2)], false));
    assert_eq!(copy(&[2, 3], 2), (vec![id(2), id(3)], true));
}

/// An outdated directory can still list an ended session as local, so that two nodes serve the same queue or stream.
#[test]
fn the_directory_is_up_to_date_when_the_caller_of_a_proposal_wakes() {
    struct Caller(Arc<SessionDirectory>, ClientHash);
    impl Wake for Caller {
        fn wake(self: Arc<Self>) {
            assert!(self.0.session(self.1).is_some());
        }
    }
    let mut member = bootstrap(Arc::new(NoStore), NEWEST);
    let directory = member.effects.directory.clone();
    let client = directory.client_hash("$stream.log").unwrap();
    let store = directory.own_store().unwrap();
    let (reply, mut result) = oneshot::channel();
    let waker = Waker::from(Arc::new(Caller(directory, client)));
    assert!(
        Pin::new(&mut result)
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
    );
    member.request(vec![Command::BeginSession { client, store }], reply);
    member.prepare_next_proposal_batch();
    let bytes = member.proposals.next_to_send(Instant::now()).unwrap();
    write(&mut member, &Proposal::decode(&bytes).unwrap());
    assert_eq!(result.try_recv(), Ok(Ok(())));
}
