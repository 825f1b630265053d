use super::*;

fn node(id: u64) -> NodeId {
    NodeId(id.try_into().expect("not 0"))
}

fn claim(client_id: &str) -> Claim {
    Claim {
        client_id: client_id.into(),
        confirmed_as_of: Some(u64::MAX),
    }
}

fn granted(to: NodeId, request: u64, is_takeover: bool) -> Replies {
    vec![(
        to,
        ClaimFrame::Granted {
            request,
            is_takeover,
        },
    )]
}

/// Returns the coordinator of a cluster of two nodes, after both have reported their client
/// IDs.
fn coordinator(members: u64) -> ClaimCoordinator {
    let nodes = vec![node(1), node(2)];
    let id = members;
    let mut coordinator = ClaimCoordinator::new(LiveMembers { nodes, id });
    coordinator.handle_owned_ids_report(node(1), members, Vec::new(), true);
    coordinator.handle_owned_ids_report(node(2), members, Vec::new(), true);
    coordinator
}

#[test]
fn a_delayed_claim_does_not_replace_a_newer_report() {
    let (mut coordinator, peer) = (coordinator(2), node(2));
    assert_eq!(coordinator.handle_claim(peer, 1, 7, claim("one")), []);
    let replies = coordinator.handle_claim(peer, 2, 7, claim("one"));
    assert_eq!(replies, granted(peer, 7, false));
}

#[test]
fn a_claim_does_not_displace_one_that_is_newer_than_its_confirmation() {
    let (mut coordinator, [first, second]) = (coordinator(1), [node(1), node(2)]);
    let confirmed = |confirmed_as_of| Claim {
        confirmed_as_of,
        ..claim("id")
    };
    let contested = |as_of| {
        let (request, client_id, ends_session) = (7, "id".into(), false);
        vec![(
            second,
            ClaimFrame::Contested {
                request,
                as_of,
                client_id,
                ends_session,
            },
        )]
    };
    coordinator.handle_claim(first, 1, 1, confirmed(None));
    assert_eq!(
        coordinator.handle_claim(second, 1, 7, confirmed(None)),
        contested(1)
    );
    // The client gives up and connects to the first node again, while the confirmation is on its way.
    coordinator.handle_claim(first, 1, 2, confirmed(None));
    assert_eq!(
        coordinator.handle_claim(second, 1, 7, confirmed(Some(1))),
        contested(2)
    );
}

#[test]
fn a_client_id_stays_with_its_owner_until_the_session_of_this_owner_has_ended() {
    let (mut coordinator, [first, second]) = (coordinator(1), [node(1), node(2)]);
    coordinator.handle_claim(first, 1, 1, claim("id"));
    coordinator.handle_claim(second, 1, 1, claim("id"));
    let moved = coordinator.handle_client_id_given_up(first, "id");
    assert_eq!(moved, granted(second, 1, true));
    coordinator.handle_claim(first, 1, 2, claim("id"));
    // The first node has received the request to end its session twice, so it responds twice.
    assert_eq!(coordinator.handle_client_id_given_up(first, "id"), []);
    let moved = coordinator.handle_client_id_given_up(second, "id");
    assert_eq!(moved, granted(first, 2, true));
}

#[test]
fn a_node_that_knows_newer_members_does_not_hand_over_a_client_id() {
    let (mut coordinator, [first, second]) = (coordinator(1), [node(1), node(2)]);
    coordinator.handle_claim(second, 1, 1, claim("id"));
    coordinator.handle_claim(first, 1, 1, claim("id"));
    coordinator.handle_owned_ids_report(second, 2, vec!["id".into()], true);
    assert_eq!(coordinator.handle_client_id_given_up(second, "id"), []);
    assert_eq!(coordinator.handle_client_id_released(second, "id", 1), []);

    let nodes = vec![first, second];
    coordinator.set_members(LiveMembers { nodes, id: 2 });
    coordinator.handle_owned_ids_report(first, 2, Vec::new(), true);
    let replies = coordinator.handle_claim(first, 2, 2, claim("id"));
    assert_eq!(replies, granted(first, 2, false), "the ID was released");
}

#[test]
fn the_end_of_a_session_does_not_release_a_newer_claim_of_the_same_node() {
    let (mut coordinator, [first, second]) = (coordinator(1), [node(1), node(2)]);
    for request in [7, 8] {
        let replies = coordinator.handle_claim(second, 1, request, claim("id"));
        assert_eq!(replies, granted(second, request, false));
    }
    assert_eq!(coordinator.handle_client_id_released(second, "id", 7), []);
    let client_id = "id".to_owned();
    let yields = vec![(second, ClaimFrame::Yield { client_id })];
    assert_eq!(coordinator.handle_claim(first, 1, 1, claim("id")), yields);
    assert_eq!(
        coordinator.handle_client_id_released(second, "id", 8),
        granted(first, 1, true)
    );
}

#[test]
fn a_claim_waits_for_all_nodes_that_have_reported_the_client_id() {
    let (mut coordinator, [first, second]) = (coordinator(1), [node(1), node(2)]);
    coordinator.handle_owned_ids_report(first, 1, vec!["id".into()], true);
    let yields = [request_to_give_up_id(second, "id")];
    assert_eq!(
        coordinator.handle_owned_ids_report(second, 1, vec!["id".into()], true),
        yields
    );
    assert_eq!(coordinator.handle_claim(first, 1, 5, claim("id")), yields);
    assert_eq!(
        coordinator.handle_claim(first, 1, 6, claim("other")),
        granted(first, 6, false)
    );
    assert_eq!(
        coordinator.handle_client_id_given_up(second, "id"),
        granted(first, 5, false)
    );
}
