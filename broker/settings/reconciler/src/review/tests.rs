//! Tests of passes over sessions, and of changes that arrive before the affected sessions are loaded.

use std::path::Path;

use dunlin_auth::{
    AccessPolicy, AclFile, AllowAnonymous, PasswordAuthenticator, PasswordFile, UserGeneration,
};
use dunlin_codec::{Qos, ReasonCode};
use dunlin_connection::{ConnectionLimits, ListenerContext};
use dunlin_journal::{Change, ClientIdentity, SubscriptionFlags, SubscriptionState};
use dunlin_log::{MemoryDisk, Options};
use dunlin_net::Transport;
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{AttachRequest, Publication, Revocation, Settings};
use dunlin_session::{ServerOptions, SessionId};
use dunlin_store::DiskStore;
use dunlin_time::Clock;
use dunlin_topic::TopicName;
use tokio::task::{LocalSet, yield_now};
use tokio::time::Instant;

use super::*;

const LISTENER: &str = "plant";
const TOPIC: &str = "commands";
/// Hash of the password "correct horse".
const HASH: &str = "$6$MpbEIEOufzknae+h$Kl3J5VgtJ/LPX3AJn+T5/+pABtLuhPYueQ/IfhMbTQqQn+nNUQsb7vSq5W+5FdVm3lsvoD28cGUEq66BofYiwQ==";

/// Returns a router in which the users `ada` and `bob` have unloaded sessions that subscribe to [`TOPIC`].
fn start() -> Arc<Router> {
    let files = Arc::new(MemoryDisk::default());
    let disk = Arc::new(DiskStore::open(files, Options::default(), &mut |_| ()).unwrap());
    for (number, user) in [(1, "ada"), (2, "bob")] {
        let session = SessionId::new(0, number);
        let created = Change::SessionCreated {
            session,
            client_id: user.into(),
            expiry: 3600,
            will: None,
        };
        let identity = ClientIdentity {
            listener: LISTENER.into(),
            listener_key: LISTENER.into(),
            user: Some(user.into()),
            login: Login::PasswordFile(UserGeneration::default()).encode(),
            ..ClientIdentity::default()
        };
        let identified = Change::Identified {
            session,
            identity: identity.encode().into(),
        };
        let subscribed = Change::Subscribed {
            session,
            filter: TOPIC.into(),
            subscription: SubscriptionState {
                flags: SubscriptionFlags::from_byte(1),
                identifier: None,
            },
        };
        disk.record(&[created, identified, subscribed], Urgency::Now);
    }
    let router = Router::new(
        Settings::default(),
        Clock::start(),
        disk.clone(),
        Arc::default(),
    );
    let counters = router.metrics().register_thread();
    disk.restore_partly(&router, 0, router.now(), &counters)
        .unwrap();
    router
}

/// Publishes a message, which loads both sessions.
fn publish(router: &Arc<Router>) {
    assert_eq!(router.unloaded_client_ids().len(), 2);
    let topic = TopicName::new(TOPIC).unwrap();
    let publication = Publication::from_server(topic, Qos::AtLeastOnce, false, b"on");
    let mut dispatch = router.dispatch(None, router.metrics().register_thread());
    assert!(dispatch.publish(publication).is_ok());
    dispatch.flush();
}

/// Connects a client. Returns whether its session is present, and the number of messages that wait for it.
async fn resume(router: &Arc<Router>, client_id: &str) -> (bool, usize) {
    let client_id = Arc::<str>::from(client_id);
    let request = AttachRequest {
        client_id: &client_id,
        clean_start: false,
        session_expiry: 3600,
        will: None,
        worker: 0,
        connection_number: 1,
        claimant: None,
    };
    let dispatch = RefCell::new(router.dispatch(None, router.metrics().register_thread()));
    let attached = router.attach(request, &dispatch).await.unwrap();
    (
        attached.state.is_some(),
        attached.session.queued_and_reserved(),
    )
}

/// Returns terms whose password file has only this user.
fn terms_with_user(user: &str) -> SessionTerms {
    let file = PasswordFile::parse(Path::new("users"), &format!("{user}:{HASH}\n"));
    let users = PasswordAuthenticator::new(file, Arc::default()).unwrap();
    let policy = AccessPolicy::new(AllowAnonymous::No).with_password_file("users".into(), users);
    SessionTerms {
        policies: vec![(LISTENER.into(), Arc::new(policy))],
        ..SessionTerms::default()
    }
}

/// Returns the router of [`start`] with all sessions loaded, and too many connected clients for an immediate review.
async fn start_with_connected_clients() -> Arc<Router> {
    let router = start();
    router.load_all_sessions().await;
    for number in 0..MAX_IMMEDIATE_SESSIONS {
        resume(&router, &format!("client-{number}")).await;
    }
    router
}

#[tokio::test(start_paused = true)]
async fn a_pass_disconnects_in_steps_and_then_visits_offline_sessions() {
    let router = start_with_connected_clients().await;
    let began = Instant::now();
    let mut visits = Vec::new();
    let is_selected = |session: &Session| &*session.client_id != "bob";
    for_each_connected_first(&router, is_selected, |session| {
        let was_connected = session.disconnect(ReasonCode::AdministrativeAction, "test");
        visits.push((was_connected, began.elapsed()));
    })
    .await;
    let (offline, connected) = visits.split_last().unwrap();
    assert!(!offline.0 && connected.iter().all(|visit| visit.0));
    assert_eq!(connected.len(), MAX_IMMEDIATE_SESSIONS);
    // No worker closes these connections, which slows the pass down, but doesn't stop it.
    let at_once = connected.iter().filter(|visit| visit.1.is_zero()).count();
    assert!(at_once < connected.len() / 2);
    assert!(began.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn only_the_logins_of_listed_users_are_checked_even_with_new_rules() {
    let test = async {
        let router = start_with_connected_clients().await;
        let review = SessionReview::new(router.clone());
        let revocation = |client_id: &str| router.session(client_id).unwrap().revocation();
        let delete = |user: &str| {
            let terms = SessionTerms {
                has_new_rules: true,
                ..terms_with_user("eve")
            };
            review.apply_to_users(terms, &Arc::new(HashSet::from([user.to_owned()])));
        };
        delete("nobody");
        yield_now().await;
        delete("bob");
        review.completion().wait().await;
        assert_eq!(revocation("bob"), Some(Revocation::Session));
        assert_eq!(revocation("ada"), None);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn an_unloaded_session_of_a_deleted_user_delivers_no_message() {
    let test = async {
        let router = start();
        let review = SessionReview::new(router.clone());
        review.apply_to_all_sessions(terms_with_user("ada"));
        publish(&router);
        assert_eq!(resume(&router, "ada").await, (true, 1));
        assert_eq!(resume(&router, "bob").await, (false, 0));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn an_unloaded_session_of_a_deleted_user_ends_without_being_used() {
    let test = async {
        let router = start();
        let review = SessionReview::new(router.clone());
        let revocation = |client_id: &str| router.session_if_loaded(client_id)?.revocation();
        review.apply_to_all_sessions(terms_with_user("ada"));
        sleep(2 * SEARCH_DELAY).await;
        assert_eq!(revocation("bob"), Some(Revocation::Session));
        assert_eq!(router.unloaded_client_ids(), [Arc::<str>::from("ada")]);

        review.apply_to_all_sessions(terms_with_user("eve"));
        sleep(2 * SEARCH_DELAY).await;
        assert_eq!(revocation("ada"), Some(Revocation::Session));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn an_unloaded_session_gets_no_message_after_it_has_lost_the_read_permission() {
    let router = start();
    let rules = format!("user ada\ntopic read {TOPIC}\n");
    let rules = AclFile::parse(Path::new("acl"), &rules).unwrap();
    let listener = ListenerContext {
        name: LISTENER.into(),
        key: LISTENER.into(),
        transport: Transport::plain(),
        options: Arc::new(ServerOptions::default()).into(),
        access: Arc::new(AccessPolicy::allow_all().with_acl_file(rules)).into(),
        limits: Arc::new(ConnectionLimits::default()).into(),
    };
    let review = SessionReview::new(router.clone());
    review.apply_to_all_sessions(SessionTerms {
        listeners: Some(vec![Arc::new(listener)]),
        ..SessionTerms::default()
    });
    // A later change that doesn't affect the rules must not displace them.
    review.apply_to_users(SessionTerms::default(), &Arc::default());
    publish(&router);
    assert_eq!(resume(&router, "ada").await, (true, 1));
    assert_eq!(resume(&router, "bob").await, (true, 0));
}
