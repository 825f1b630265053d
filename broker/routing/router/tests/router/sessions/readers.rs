//! Counts of the subscribers that may and may not read a message.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_metrics::{Incident, WorkerCounters};
use dunlin_router::ports::{PluginTime, ReadAccess, ReadDecision, ReadRequest};
use dunlin_router::{CheckScope, SessionAccess, Settings};

use super::{Broker, publication};

/// Plugin that needs some time for each decision.
struct Plugin(ReadDecision);

impl ReadAccess for Plugin {
    fn check(&self, _: ReadRequest<'_>, time: &mut PluginTime) -> ReadDecision {
        let decision = time.run(|| {
            let start = Instant::now();
            while start.elapsed() < Duration::from_micros(50) {
                std::hint::spin_loop();
            }
            self.0
        });
        decision.unwrap_or(ReadDecision::Undecided)
    }

    fn report_denied(
        &self,
        _: &str,
        _: &dyn Fn() -> Incident,
        _: &WorkerCounters,
        _: &mut PluginTime,
    ) {
        panic!("a count reports nothing");
    }

    fn clear_cache(&self) {}
}

#[tokio::test]
async fn every_subscriber_counts_once_although_plugins_need_many_steps() {
    let broker = Broker::new(Settings::default());
    let decisions = [
        ReadDecision::Denied,
        ReadDecision::AllowedForNow,
        ReadDecision::Undecided,
    ];
    for (number, decision) in decisions.into_iter().cycle().take(1200).enumerate() {
        let attached = broker.attach(&format!("c{number}"), true).await;
        let session = attached.unwrap().session;
        SessionAccess::update(&session, |access, _| {
            access.permissions = Some(Arc::new(Plugin(decision)));
            CheckScope::All
        });
        broker.subscribe(&session, "t");
        broker.subscribe(&session, "+");
        broker.subscribe(&session, "$share/mixed/t");
        if number == 0 {
            broker.subscribe(&session, "$share/denied/t");
        }
    }
    let message = publication("t", b"1");
    let mut sum = broker.router.count_readers(&message, None);
    assert!(sum.next.is_some());
    while sum.next.is_some() {
        let step = broker.router.count_readers(&message, sum.next);
        sum.allowed += step.allowed;
        sum.denied += step.denied;
        sum.denied_groups.extend(step.denied_groups);
        sum.next = step.next;
    }
    assert_eq!((sum.allowed, sum.denied), (800, 400));
    assert_eq!(sum.denied_groups, ["$share/denied/t"]);
}
