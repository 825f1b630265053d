//! Publishes the state of the broker below `$SYS/broker/`, with the topics and formats of Mosquitto.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_listeners::Listeners;
use dunlin_metrics::{Counter, DROP_COUNTERS};
use dunlin_plugin_loader::plugins::PluginStats;
use dunlin_process::usage::resident_memory_bytes;
use dunlin_process::version;
use dunlin_router::{Dispatch, Listing, Publication, Router};
use dunlin_time::Monotonic;
use dunlin_topic::TopicName;
use tokio::time::{Instant, sleep_until};

/// Publishes changed values of the `$SYS` topics as retained messages.
#[derive(Default)]
pub struct SystemTopics {
    /// Last published value of each topic.
    published: HashMap<String, String>,
    /// Largest number of sessions since the broker started.
    clients_maximum: u64,
    /// Averages for each entry of [`LOADS`].
    loads: [Load; LOADS.len()],
    /// Time of the last update of `loads`.
    updated: Monotonic,
}

/// Growth of a counter per minute, averaged over one, five and fifteen minutes.
#[derive(Default)]
struct Load {
    before: u64,
    averages: [f64; 3],
}

const MINUTES: [(f64, &str); 3] = [(1.0, "1min"), (5.0, "5min"), (15.0, "15min")];

/// Topics below `$SYS/broker/load/` and the counters that they sum up.
const LOADS: &[(&str, &[Counter])] = &[
    ("messages/received", &[Counter::PacketsReceived]),
    ("messages/sent", &[Counter::PublishesSent]),
    ("publish/received", &[Counter::PublishesReceived]),
    ("publish/sent", &[Counter::PublishesSent]),
    ("publish/dropped", DROP_COUNTERS),
    ("bytes/received", &[Counter::BytesReceived]),
    ("bytes/sent", &[Counter::BytesSent]),
    ("sockets", &[Counter::SocketsAccepted]),
    ("connections", &[Counter::ConnectionsOpened]),
];

impl SystemTopics {
    /// Publishes the `$SYS` topics at each `interval`, or never if it is zero. Never returns. Call this again to change
    /// the interval.
    pub async fn run(
        &mut self,
        router: &Router,
        interval: Duration,
        listeners: &RefCell<Listeners>,
        dispatch: &RefCell<Dispatch>,
    ) -> ! {
        if interval.is_zero() {
            std::future::pending::<!>().await;
        }
        let mut next = Instant::now();
        loop {
            sleep_until(next).await;
            next += interval;
            let plugins = listeners.borrow().plugins().stats();
            let mut dispatch = dispatch.borrow_mut();
            self.publish(router, &plugins, &mut dispatch);
            dispatch.flush_without_activity();
        }
    }

    /// Publishes all `$SYS` topics whose values have changed since the last call.
    fn publish(&mut self, router: &Router, plugins: &[PluginStats], dispatch: &mut Dispatch) {
        let now = router.now().monotonic;
        let plugins = plugins.iter().flat_map(|plugin| {
            let faults: u64 = plugin.faults.iter().map(|(_, count)| count).sum();
            let topic = |leaf: &str| format!("plugins/{}/{leaf}", plugin.name);
            [
                (topic("breaker"), plugin.breaker.to_owned()),
                (topic("calls"), plugin.calls.to_string()),
                (topic("faults"), faults.to_string()),
            ]
        });
        let values = self.values(router, now);
        for (topic, value) in values.into_iter().chain(plugins) {
            let topic = format!("$SYS/broker/{topic}");
            if self.published.get(&topic) == Some(&value) {
                continue;
            }
            if let Ok(name) = TopicName::new(&topic) {
                let value = value.as_bytes();
                let published = dispatch.publish(Publication::from_server(
                    name,
                    Qos::ExactlyOnce,
                    true,
                    value,
                ));
                if published.is_err() {
                    // The message must be stored for a subscriber, but the store is busy. Try again at the next
                    // interval.
                    continue;
                }
            }
            self.published.insert(topic, value);
        }
    }

    fn values(&mut self, router: &Router, now: Monotonic) -> Vec<(String, String)> {
        let total = |counter| router.metrics().total(counter);
        let connected = total(Counter::ConnectionsOpened) - total(Counter::ConnectionsClosed);
        let sessions = Listing::of(router).sessions() as u64;
        let offline = sessions.saturating_sub(connected);
        self.clients_maximum = self.clients_maximum.max(sessions);
        let (retained, retained_bytes) = router.retained_count_and_bytes();
        let dropped: u64 = DROP_COUNTERS.iter().map(|counter| total(*counter)).sum();
        let counts = [
            ("clients/connected", connected),
            ("clients/active", connected),
            ("clients/disconnected", offline),
            ("clients/inactive", offline),
            ("clients/total", sessions),
            ("clients/maximum", self.clients_maximum),
            ("clients/expired", total(Counter::SessionsExpired)),
            ("messages/received", total(Counter::PacketsReceived)),
            ("messages/sent", total(Counter::PublishesSent)),
            ("messages/stored", retained as u64),
            ("store/messages/count", retained as u64),
            ("store/messages/bytes", retained_bytes as u64),
            (
                "publish/messages/received",
                total(Counter::PublishesReceived),
            ),
            ("publish/messages/sent", total(Counter::PublishesSent)),
            ("publish/messages/dropped", dropped),
            (
                "publish/bytes/received",
                total(Counter::PublishBytesReceived),
            ),
            ("publish/bytes/sent", total(Counter::PublishBytesSent)),
            ("bytes/received", total(Counter::BytesReceived)),
            ("bytes/sent", total(Counter::BytesSent)),
            ("retained messages/count", retained as u64),
            ("subscriptions/count", router.total_subscriptions()),
            ("heap/current", resident_memory_bytes().unwrap_or(0)),
        ];
        let mut values: Vec<_> = counts
            .into_iter()
            .map(|(topic, count)| (topic.to_owned(), count.to_string()))
            .collect();
        if let Some((nodes, up)) = router
            .cluster()
            .map(|cluster| cluster.total_and_live_node_counts())
        {
            values.push(("cluster/nodes".into(), nodes.to_string()));
            values.push(("cluster/nodes/up".into(), up.to_string()));
        }
        values.push((
            "version".into(),
            format!("dunlin version {}", version::TEXT),
        ));
        let uptime = now.0 / 1000;
        values.push(("uptime".into(), format!("{uptime} seconds")));
        let passed = now - std::mem::replace(&mut self.updated, now);
        for (load, (name, counters)) in self.loads.iter_mut().zip(LOADS) {
            load.update(counters.iter().map(|counter| total(*counter)).sum(), passed);
            for (average, (_, minutes)) in load.averages.iter().zip(MINUTES) {
                values.push((format!("load/{name}/{minutes}"), format!("{average:.2}")));
            }
        }
        values
    }
}

impl Load {
    fn update(&mut self, count: u64, passed: Duration) {
        let minutes = passed.as_secs_f64() / 60.0;
        let growth = count.wrapping_sub(std::mem::replace(&mut self.before, count));
        if minutes <= 0.0 {
            return;
        }
        let rate = growth as f64 / minutes;
        for (average, (window, _)) in self.averages.iter_mut().zip(MINUTES) {
            let keep = (-minutes / window).exp();
            *average = rate + keep * (*average - rate);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn averages_converge_to_a_constant_load() {
        let mut load = Load::default();
        for minute in 1..=30 {
            load.update(minute * 600, Duration::from_secs(60));
        }
        assert!(
            (load.averages[0] - 600.0).abs() < 1.0,
            "{:?}",
            load.averages
        );
        assert!(load.averages[2] > 500.0, "{:?}", load.averages);
    }
}
