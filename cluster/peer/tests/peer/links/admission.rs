//! Membership, certificates and join tokens.

use super::*;

#[test]
fn nodes_of_another_cluster_are_refused() {
    let (ours, theirs) = (Cluster::new(1), Cluster::new(2));
    let (a, b) = (ours.node(1), theirs.node(2));
    a.add_peer(&b);
    a.wait_for_error(b.id, "peer belongs to another cluster");
    a.quic.set_peer(b.id, vec![]);
    b.add_peer(&a);
    b.wait_for_error(a.id, "peer belongs to another cluster");
}

#[test]
fn only_members_are_linked() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    b.add_peer(&a);
    b.wait_for_error(a.id, "peer doesn't know this node");
    a.add_peer(&b);
    a.wait_connected();
    b.wait_connected();
    a.quic.remove_peer(b.id);
    assert_eq!(
        b.wait_disconnected(),
        (a.id, "this node was removed from the cluster".into())
    );
    b.wait_for_error(a.id, "this node was removed from the cluster");
    assert_eq!(
        a.quic.send(b.id, Channel::Control, 0, Bytes::new()),
        Err(SendError::NotConnected)
    );
    assert!(a.quic.status().is_empty());
}

#[test]
fn a_wrong_node_at_an_address_is_reported() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    a.add_peer(&b);
    a.quic.set_peer(id(3), vec![b.address.to_string()]);
    a.wait_for_error(
        id(3),
        "found node 0000000000000002 instead of node 0000000000000003",
    );
    a.quic.set_peer(id(3), vec!["unused.invalid:1".into()]);
    a.wait_for_error(id(3), "cannot resolve unused.invalid:1");
}

#[tokio::test]
async fn an_expired_certificate_can_be_renewed() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let year = Duration::from_secs(365 * 86_400);
    let old = Identity::generate(&cluster.authority, id(2), SystemTime::now() - year);
    let old = old.expect("an identity");
    assert!(old.valid_until() < SystemTime::now());
    let b = cluster.start(old.clone());
    a.add_peer(&b);
    b.add_peer(&a);
    a.wait_for_error(b.id, "peer's certificate has expired");
    b.wait_for_error(a.id, "the certificate of this node has expired");

    let seed = a.address.to_string();
    let (new, answer) = renew(&seed, &old, Bytes::from_static(b"again"))
        .await
        .expect("renewed");
    assert_eq!((new.node(), answer.as_ref()), (b.id, &b"hello again"[..]));
    assert!(new.valid_until() > SystemTime::now());
    b.quic.set_identity(new).expect("an identity");
    a.wait_connected();
    b.wait_connected();
}

#[tokio::test]
async fn only_the_key_of_the_ca_makes_up_for_an_expired_certificate() {
    let cluster = Cluster::new(1);
    let year = Duration::from_secs(365 * 86_400);
    let old = Identity::generate(&cluster.authority, id(1), SystemTime::now() - year);
    let a = cluster.start(old.expect("an identity"));
    let seed = a.address.to_string();
    let ask = || join(&seed, &cluster.token, Bytes::new());
    let error = ask().await.expect_err("expired").to_string();
    assert!(error.contains("has expired by the clock"), "{error}");

    let foreign = Cluster::new(1).authority;
    a.quic.set_authority(Some(&foreign)).expect("a key");
    ask().await.expect_err("another CA");

    a.quic
        .set_authority(Some(&cluster.authority))
        .expect("a key");
    let b = cluster.start(ask().await.expect("admitted").0);
    link(&[&a, &b]);
    b.quic.remove_peer(a.id);
    a.wait_for_error(b.id, "this node was removed from the cluster");
}

#[tokio::test]
async fn unknown_callers_cannot_block_certificate_renewal() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let seed = a.address.to_string();
    let ask = || join(&seed, &cluster.token, Bytes::from_static(NO_ANSWER));
    let mut unauthenticated: FuturesUnordered<_> = (0..17).map(|_| ask()).collect();
    // Unknown callers may make 16 certificate requests at the same time, so one of the 17 is refused.
    assert!(
        unauthenticated
            .next()
            .await
            .is_some_and(|refused| refused.is_err())
    );
    a.quic.set_peer(id(2), Vec::new());
    let renewed = renew(&seed, &cluster.identity(2), Bytes::new()).await;
    assert_eq!(renewed.expect("renewed").0.node(), id(2));
}

#[tokio::test]
async fn a_join_token_admits_a_new_node() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let seed = a.address.to_string();
    let token = cluster.token.to_string().parse().expect("a token");
    let joined = join(&seed, &token, Bytes::from_static(b"new node")).await;
    let (identity, answer) = joined.expect("a good token");
    assert_eq!(
        (identity.node(), answer.as_ref()),
        (id(100), &b"hello new node"[..])
    );

    let directory = tempfile::tempdir().expect("a directory");
    identity.save(directory.path()).expect("saved");
    let identity = Identity::load(directory.path())
        .expect("read")
        .expect("there");
    let b = cluster.start(identity);
    link(&[&a, &b]);
    assert_eq!(a.quic.status()[0].software, SOFTWARE);
}

#[tokio::test]
async fn invalid_join_tokens_are_explained() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let seed = a.address.to_string();
    let error = async |token: &JoinToken| {
        let joined = join(&seed, token, Bytes::new()).await;
        joined.expect_err("a bad token").to_string()
    };
    let old = JoinToken::new(cluster.token.cluster, cluster.token.authority_fingerprint);
    let why = error(&old.expect("a token")).await;
    assert!(
        why.ends_with("this token is not valid any more: make a new one"),
        "{why}"
    );
    for (of, end) in [
        (2, "peer belongs to another cluster"),
        (1, "or use the cluster.secret of the other nodes"),
    ] {
        let why = error(&Cluster::new(of).token).await;
        assert!(why.ends_with(end), "{why}");
    }
}
