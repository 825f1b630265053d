use std::collections::BTreeSet;

use tokio::time::timeout;

use super::*;
use crate::frames::decode;
use crate::testing::{MockTransport, id as node};

type TestNode = (Claims, Arc<MockTransport>);

/// Delivers frames between the nodes until none are left.
fn deliver(nodes: &[TestNode]) {
    loop {
        let sent = nodes.iter().flat_map(|(claims, transport)| {
            let frames = transport.take().into_iter();
            frames.map(move |(to, frame)| (claims.me, to, frame))
        });
        let sent: Vec<_> = sent.collect();
        if sent.is_empty() {
            return;
        }
        for (from, to, frame) in sent {
            let (claims, _) = nodes.iter().find(|(claims, _)| claims.me == to).unwrap();
            claims.receive(from, decode(&frame).unwrap());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_id_has_one_owner_with_any_coordinator() {
    let members = LiveMembers {
        nodes: (1..4).map(node).collect(),
        id: 1,
    };
    let (evictions, mut evicted) = mpsc::unbounded_channel();
    let nodes: Vec<_> = members
        .nodes
        .iter()
        .map(|me| {
            let transport = Arc::new(MockTransport::default());
            let claims = Claims::new(*me, transport.clone(), evictions.clone(), Arc::default());
            claims.set_members(members.clone(), Vec::new);
            (claims, transport)
        })
        .collect();
    let work = async {
        loop {
            deliver(&nodes);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let clients = async {
        for client in 0..20 {
            let client_id = format!("client {client}");
            nodes[0]
                .0
                .claim(&client_id, ConflictPolicy::Insist)
                .await
                .unwrap();
            // A second claim of the same client ID by the same node needs no takeover.
            nodes[0]
                .0
                .claim(&client_id, ConflictPolicy::Insist)
                .await
                .unwrap();
            let ends = async {
                let eviction: Eviction = evicted.recv().await.unwrap();
                assert_eq!(&*eviction.client_id, client_id);
                nodes[0].0.confirm_eviction(&eviction, true);
            };
            let (claimed, ()) =
                tokio::join!(nodes[1].0.claim(&client_id, ConflictPolicy::Insist), ends);
            claimed.unwrap();
            nodes[1].0.release(&client_id, || false);
            tokio::time::sleep(Duration::from_millis(5)).await;
            nodes[2]
                .0
                .claim(&client_id, ConflictPolicy::Insist)
                .await
                .unwrap();
        }
    };
    tokio::select! {
        () = clients => {}
        () = work => {}
    }
    assert!(evicted.is_empty());
}

#[test]
fn all_client_ids_are_sent_over_a_link_with_little_capacity() {
    let (me, coordinator) = (node(1), node(2));
    let members = LiveMembers {
        nodes: vec![me, coordinator],
        id: 1,
    };
    let client_ids = (0..10_000).map(|client| Arc::from(format!("client {client}")));
    let client_ids: Vec<Arc<str>> = client_ids.collect();
    let is_its = |client_id: &&Arc<str>| members.coordinator(client_id) == Some(coordinator);
    let its = client_ids.iter().filter(is_its).count();
    let transport = Arc::new(MockTransport::default());
    let claims = Claims::new(
        me,
        transport.clone(),
        mpsc::unbounded_channel().0,
        Arc::default(),
    );
    let mut received = BTreeSet::new();
    *transport.capacity.lock() = Some(0);
    claims.set_members(members.clone(), || client_ids.clone());
    loop {
        *transport.capacity.lock() = Some(1);
        claims.retry_unsent_id_reports();
        let (_, frame) = transport.take().pop().expect("another frame");
        let Ok(ClaimFrame::Holds {
            client_ids, is_all, ..
        }) = decode(&frame)
        else {
            panic!("not a list of client IDs");
        };
        received.extend(client_ids);
        if is_all {
            break;
        }
    }
    assert_eq!(received.len(), its);
}

#[tokio::test]
async fn a_claim_is_repeated_after_members_change() {
    let (me, coordinator) = (node(1), node(2));
    let members = |number| LiveMembers {
        nodes: vec![me, coordinator],
        id: number,
    };
    let (evictions, _evicted) = mpsc::unbounded_channel();
    let transport = Arc::new(MockTransport::default());
    let claims = Claims::new(me, transport.clone(), evictions, Arc::default());
    claims.set_members(members(1), Vec::new);
    let mut client_ids = (0..100).map(|client| format!("client {client}"));
    let is_its = |client_id: &String| members(1).coordinator(client_id) == Some(coordinator);
    let client_id = client_ids.find(is_its).unwrap();
    let asked = || {
        let mut frames = transport.take().into_iter().rev();
        frames.find_map(|(_, frame)| match decode(&frame) {
            Ok(ClaimFrame::Claim { request, .. }) => Some(request),
            _ => None,
        })
    };
    let mut claim = std::pin::pin!(claims.claim(&client_id, ConflictPolicy::Insist));
    let (moment, is_takeover) = (Duration::from_millis(10), false);
    assert!(timeout(moment, &mut claim).await.is_err());
    let request = asked().unwrap();
    claims.set_members(members(2), Vec::new);
    claims.receive(
        coordinator,
        ClaimFrame::Granted {
            request,
            is_takeover,
        },
    );
    assert!(timeout(moment, &mut claim).await.is_err());
    let request = asked().unwrap();
    claims.receive(
        coordinator,
        ClaimFrame::Granted {
            request,
            is_takeover,
        },
    );
    assert!(matches!(claim.await, Ok(ClaimOutcome::Granted(Some(_)))));
}

/// Returns three nodes, a client ID whose coordinator is the third one, and the nodes' evictions.
fn three_nodes() -> (Vec<TestNode>, String, mpsc::UnboundedReceiver<Eviction>) {
    let members = LiveMembers {
        nodes: (1..4).map(node).collect(),
        id: 1,
    };
    let (evictions, evicted) = mpsc::unbounded_channel();
    let start = |me: &NodeId| {
        let transport = Arc::new(MockTransport::default());
        let is_presence_enabled = Arc::new(AtomicBool::new(true));
        let claims = Claims::new(
            *me,
            transport.clone(),
            evictions.clone(),
            is_presence_enabled,
        );
        claims.set_members(members.clone(), Vec::new);
        (claims, transport)
    };
    let nodes: Vec<_> = members.nodes.iter().map(start).collect();
    deliver(&nodes);
    let mut client_ids = (0..).map(|number| format!("client {number}"));
    let client_id = client_ids.find(|it| members.coordinator(it) == Some(node(3)));
    (nodes, client_id.expect("one of three IDs"), evicted)
}

/// Runs `work` while frames are delivered between the nodes.
async fn with_network<T>(nodes: &[TestNode], work: impl Future<Output = T>) -> T {
    let network = async {
        loop {
            deliver(nodes);
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        done = work => done,
        never = network => never,
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_requests_of_a_client_that_gave_up_do_not_end_its_newer_connection() {
    let (nodes, client_id, mut evicted) = three_nodes();
    let (first, second) = (&nodes[0].0, &nodes[1].0);
    let soon = Duration::from_millis(10);
    assert!(
        timeout(soon, first.claim(&client_id, ConflictPolicy::Insist))
            .await
            .is_err()
    );
    let end = first.end_remote_session(node(2), &client_id);
    assert!(timeout(soon, end).await.is_err());
    let delayed = nodes[0].1.take();
    assert_eq!(delayed.len(), 2);

    with_network(&nodes, second.claim(&client_id, ConflictPolicy::Insist))
        .await
        .unwrap();
    for (to, frame) in delayed {
        let (receiver, _) = nodes.iter().find(|(it, _)| it.me == to).unwrap();
        receiver.receive(node(1), decode(&frame).unwrap());
    }
    deliver(&nodes);
    assert!(evicted.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_client_is_sent_to_the_node_that_has_its_queued_messages() {
    let (nodes, client_id, mut evicted) = three_nodes();
    let (first, second) = (&nodes[0].0, &nodes[1].0);
    with_network(&nodes, first.claim(&client_id, ConflictPolicy::Insist))
        .await
        .unwrap();
    let publisher = SessionId::new(1, 1);
    first.queued.message_queued(3, publisher);
    first.keep_client_id_while_queued(&client_id.as_str().into(), publisher);
    first.release(&client_id, || false);

    let mut move_to_second = async |may_keep| {
        let ends = async { first.confirm_eviction(&evicted.recv().await.unwrap(), may_keep) };
        let both = async { tokio::join!(second.claim(&client_id, ConflictPolicy::Insist), ends) };
        with_network(&nodes, both).await.0.unwrap()
    };
    assert!(matches!(move_to_second(true).await, ClaimOutcome::KeptBy(by) if by == node(1)));
    // A node that is stopping lets the client go.
    assert!(matches!(
        move_to_second(false).await,
        ClaimOutcome::Granted(_)
    ));
}

#[test]
fn an_extra_holder_with_queued_messages_forgets_the_client_id() {
    let (nodes, client_id, mut evicted) = three_nodes();
    let (id, publisher) = (Arc::<str>::from(client_id), SessionId::new(1, 1));
    let extra = &nodes[1].0;
    extra.queued.message_queued(3, publisher);
    extra.keep_client_id_while_queued(&id, publisher);
    nodes[0].0.peer_connected(node(3), || vec![id.clone()]);
    extra.peer_connected(node(3), Vec::new);
    deliver(&nodes);
    extra.confirm_eviction(&evicted.try_recv().expect("a request"), true);
    deliver(&nodes);
    assert!(!extra.queued.contains(&id));
}

#[test]
fn a_coordinator_is_only_obeyed_after_its_report_for_the_same_members() {
    let (nodes, client_id, mut evicted) = three_nodes();
    let members = LiveMembers {
        nodes: (1..4).map(node).collect(),
        id: 2,
    };
    let owner = &nodes[0].0;
    let request = || ClaimFrame::Yield {
        client_id: client_id.clone(),
    };
    owner.set_members(members.clone(), Vec::new);
    owner.receive(node(3), request());
    assert!(evicted.try_recv().is_err());

    nodes[2].0.set_members(members, Vec::new);
    deliver(&nodes);
    owner.receive(node(3), request());
    assert_eq!(*evicted.try_recv().unwrap().client_id, client_id);
}

#[test]
fn the_client_id_of_a_session_that_is_being_ended_is_not_reported() {
    let (nodes, client_id, _evicted) = three_nodes();
    let (claims, client_id) = (&nodes[0].0, Arc::<str>::from(client_id));
    let _eviction = claims.attaching.begin_eviction(client_id.clone());
    assert_eq!(claims.local_client_ids(Vec::new), []);
    let _connection = claims.attaching.begin(client_id.clone(), false);
    assert_eq!(claims.local_client_ids(Vec::new), [client_id]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_gives_up_leaves_the_owner_connected() {
    let (nodes, client_id, mut evicted) = three_nodes();
    let claim = |at: usize| {
        with_network(
            &nodes,
            nodes[at].0.claim(&client_id, ConflictPolicy::GiveUp),
        )
    };
    assert!(claim(0).await.is_ok());
    assert_eq!(claim(1).await.err(), Some(ClaimError::Superseded));
    assert!(evicted.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_node_remembers_client_ids_that_it_may_own_without_a_connection() {
    let (nodes, client_id, _evicted) = three_nodes();
    let first = &nodes[0].0;
    let second = &nodes[1].0;
    let coordinator = &nodes[2].0;
    let expected = BTreeSet::from([Arc::<str>::from(client_id.as_str())]);

    // The client gives up before its claim is granted.
    let claim = first.claim(&client_id, ConflictPolicy::Insist);
    assert!(timeout(Duration::from_millis(10), claim).await.is_err());
    deliver(&nodes);
    assert!(!coordinator.coordinates_unowned_id(&client_id));
    assert_eq!(first.possibly_unused.take(), expected);

    // Only the listed owner can check the client.
    let claim = second.claim(&client_id, ConflictPolicy::GiveUp);
    assert!(with_network(&nodes, claim).await.is_err());
    assert!(second.possibly_unused.take().is_empty());
    let claim = first.claim(&client_id, ConflictPolicy::GiveUp);
    assert!(with_network(&nodes, claim).await.is_ok());
    assert_eq!(first.possibly_unused.take(), expected);

    // The release doesn't fit into the link.
    *nodes[0].1.capacity.lock() = Some(0);
    first.release(&client_id, || false);
    assert_eq!(first.possibly_unused.take(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_late_response_to_a_yield_does_not_give_up_a_claim_that_is_being_granted() {
    let (me, coordinator) = (node(1), node(2));
    let members = LiveMembers {
        nodes: vec![me, coordinator],
        id: 1,
    };
    let (evictions, mut evicted) = mpsc::unbounded_channel();
    let transport = Arc::new(MockTransport::default());
    let claims = Claims::new(me, transport.clone(), evictions, Arc::default());
    claims.set_members(members.clone(), Vec::new);
    let mut client_ids = (0..100).map(|client| format!("client {client}"));
    let is_its = |client_id: &String| members.coordinator(client_id) == Some(coordinator);
    let client_id = client_ids.find(is_its).unwrap();
    let holds = ClaimFrame::Holds {
        members_id: 1,
        client_ids: Vec::new(),
        is_all: true,
    };
    claims.receive(coordinator, holds);
    let request = ClaimFrame::Yield {
        client_id: client_id.clone(),
    };
    claims.receive(coordinator, request);
    let mut claim = std::pin::pin!(claims.claim(&client_id, ConflictPolicy::Insist));
    assert!(timeout(Duration::ZERO, &mut claim).await.is_err());
    claims.confirm_eviction(&evicted.recv().await.unwrap(), true);
    let (_, response) = transport.take().pop().unwrap();
    assert!(matches!(
        decode(&response),
        Ok(ClaimFrame::Released { last: 0, .. })
    ));
}
