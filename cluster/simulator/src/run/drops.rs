//! Finds the queues that have dropped messages because of the disk budget or a quota.
//!
//! An acknowledged message is delivered, or its drop is counted. So a recipient may only miss messages that were published
//! before a node reported a drop for this recipient.

use std::collections::BTreeMap;

use dunlin_metrics::Counter;

use crate::environment::Environment;
use crate::time::SimTime;

#[derive(Default)]
pub struct Drops {
    /// Each time at which a node has reported drops, with the recipient: a client ID, or the topic of a shared
    /// subscription.
    pub reports: Vec<(SimTime, String)>,
    /// The counts that were last read from each of [`Environment::metrics`].
    seen: Vec<Counts>,
}

#[derive(Default)]
struct Counts {
    total: u64,
    by_recipient: BTreeMap<String, u64>,
}

impl Drops {
    /// Reads the reports of all processes, and returns the recipients with new drops.
    pub fn observe(&mut self, environment: &Environment) -> Vec<String> {
        let processes = environment.metrics.borrow();
        self.seen.resize_with(processes.len(), Counts::default);
        let mut recipients = Vec::new();
        for (metrics, seen) in processes.iter().zip(&mut self.seen) {
            let total = metrics.total(Counter::DroppedQueueFull);
            if total == seen.total {
                continue;
            }
            let mut by_recipient = BTreeMap::<String, u64>::new();
            for record in metrics.incidents().recent(0) {
                let incident = &record.incident;
                if incident.event == "message dropped"
                    && let Some(recipient) = incident.client_id.as_ref().or(incident.topic.as_ref())
                {
                    *by_recipient.entry(recipient.clone()).or_default() += record.count;
                }
            }
            for (recipient, count) in &by_recipient {
                if seen.by_recipient.get(recipient) != Some(count) {
                    recipients.push(recipient.clone());
                }
            }
            *seen = Counts {
                total,
                by_recipient,
            };
        }
        let now = environment.now.get();
        self.reports
            .extend(recipients.iter().map(|recipient| (now, recipient.clone())));
        recipients
    }

    /// Returns when a node last reported a drop for a recipient.
    pub fn latest(&self, recipient: &str) -> Option<SimTime> {
        let report = self.reports.iter().rfind(|(_, name)| name == recipient);
        report.map(|(at, _)| *at)
    }
}
