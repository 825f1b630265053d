//! Ends the sessions of remote systems that were removed from the configuration.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use dunlin_router::Partition;
use tokio::runtime::Builder;

use crate::placement::BridgePlacement;
use crate::session::SystemSession;

/// Ends the session of a removed remote system after the thread `earlier`, which runs the system, has ended. Returns the
/// thread that does this. Messages and dead letters stay, because the system may have been renamed or removed by mistake.
///
/// # Errors
/// The thread cannot be started.
pub fn end_session(
    name: String,
    earlier: Option<JoinHandle<()>>,
    session: SystemSession,
    placement: Arc<dyn BridgePlacement>,
) -> io::Result<JoinHandle<()>> {
    let end = move || {
        let _ = earlier.map(JoinHandle::join);
        let client_id = session.client_id();
        let dead_letters = session.dead_letters();
        if dead_letters > 0 {
            tracing::warn!(
                bridge = name,
                dead_letters,
                "keeping the dead letters of a bridge that no longer runs here; see `dunlin bridges --dead-letters {}`",
                Partition::strip_from(&name)
            );
        }
        let messages = session.queued_messages();
        if messages != Some(0) {
            let problem = if session.has_other_partitioning() {
                // The other partitions get all new messages.
                session.unsubscribe();
                "runs with other partitions in the cluster, so they are not delivered;"
            } else {
                "is no longer configured; configure it again, or"
            };
            tracing::warn!(
                bridge = name,
                messages,
                "messages are queued for a bridge that {problem} end its session with `dunlin disconnect --session '{client_id}'`"
            );
            return;
        }
        if let Err(error) = end_and_release(&session, &*placement) {
            tracing::warn!(
                bridge = name,
                %error,
                "cannot end the session of a bridge that was removed from the configuration, so its subscriptions \
                 may keep queuing new messages: end the session with `dunlin disconnect --session '{client_id}'`"
            );
        }
    };
    std::thread::Builder::new().name("bridge".into()).spawn(end)
}

fn end_and_release(session: &SystemSession, placement: &dyn BridgePlacement) -> io::Result<()> {
    session.end()?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(placement.let_other_nodes_run_bridge(session.client_id()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use dunlin_auth::AccessPolicy;
    use dunlin_config::Config;
    use dunlin_connection::topic_history::TopicHistory;
    use dunlin_connection::{AdmissionLimits, Admissions, Feeds};
    use dunlin_journal::Amount;
    use dunlin_metrics::Registry;
    use dunlin_router::ports::NoStore;
    use dunlin_router::{AttachRequest, Router, SubscribeOutcome, SubscribeRequest};
    use dunlin_time::Clock;
    use dunlin_topic::SubscriptionBuf;
    use tokio::task::LocalSet;

    use super::*;
    use crate::internal_connections::{ConnectorFactory, RemoteSystemConnectionSettings};
    use dunlin_os::blocking::LocalFuture;
    use dunlin_process::workers::Workers;

    /// Placement for sessions that stay, and so never need it.
    struct Unused;

    impl BridgePlacement for Unused {
        fn wait_until_sessions_are_known(&self) -> LocalFuture<'_, bool> {
            unreachable!()
        }

        fn claim_bridge<'a>(&'a self, _: &'a str) -> LocalFuture<'a, bool> {
            unreachable!()
        }

        fn let_other_nodes_run_bridge<'a>(&'a self, _: &'a str) -> LocalFuture<'a, ()> {
            unreachable!()
        }

        fn wait_until_bridge_must_move<'a>(&'a self, _: &'a str) -> LocalFuture<'a, ()> {
            unreachable!()
        }

        fn unpin_bridge_session(&self, _: &str) {
            unreachable!()
        }

        fn wait_until_move_has_ended<'a>(&'a self, _: &'a str) -> LocalFuture<'a, ()> {
            unreachable!()
        }

        fn is_permanent_owner_of_local_sessions(&self) -> LocalFuture<'_, bool> {
            unreachable!()
        }
    }

    async fn start_workers(router: &Arc<Router>, clock: Clock, metrics: &Registry) -> Workers {
        let tasks = LocalSet::new();
        let history = tasks.run_until(async { TopicHistory::start(0) }).await;
        let (feeds, traces) = (Feeds::default(), Arc::default());
        let samples = history.sender();
        let started = Workers::start(
            router,
            clock,
            metrics,
            (None, &feeds),
            &traces,
            None,
            samples,
        );
        started.await.unwrap().0
    }

    #[tokio::test]
    async fn a_superseded_session_keeps_its_messages_but_not_its_subscriptions() {
        let metrics = Arc::new(Registry::default());
        let counters = metrics.register_thread();
        let clock = Clock::start();
        let router = Router::new(
            Default::default(),
            clock,
            Arc::new(NoStore),
            metrics.clone(),
        );
        let workers = start_workers(&router, clock, &metrics).await;
        let dispatch = RefCell::new(router.dispatch(None, counters.clone()));
        let admissions = Admissions::new(AdmissionLimits::default());
        let settings = RemoteSystemConnectionSettings {
            access: AccessPolicy::allow_all(),
            inflight_bytes: None,
        };
        let factory = ConnectorFactory::new(workers, &admissions);
        let connector = factory.create(&Config::default(), "db", 0, settings);

        // The session without partitions takes precedence.
        for (name, subscriptions) in [("db", 1), ("db:0of2:topic", 0)] {
            let system =
                SystemSession::new(name, router.clone(), Feeds::default(), connector.clone());
            let client_id = Arc::<str>::from(system.client_id());
            let request = AttachRequest {
                client_id: &client_id,
                clean_start: true,
                session_expiry: u32::MAX,
                will: None,
                worker: 0,
                connection_number: u64::MAX,
                claimant: None,
            };
            let session = router.attach(request, &dispatch).await.unwrap().session;
            let request = SubscribeRequest {
                subscription: SubscriptionBuf::new("a/#").unwrap(),
                options: Default::default(),
                identifier: None,
                unchecked: false,
            };
            let outcome = router.subscribe(&session, request, &counters);
            assert!(matches!(outcome, SubscribeOutcome::Done(_)));
            session.restore_deferred(Amount::one(100));

            let ending = end_session(name.into(), None, system, Arc::new(Unused));
            ending.unwrap().join().unwrap();
            assert_eq!(
                router.subscriptions_of(&session).len(),
                subscriptions,
                "{name}"
            );
            assert_eq!(router.pending_messages(&client_id), 1, "{name}");
        }
    }
}
