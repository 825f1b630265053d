//! Topics that have a special meaning in EMQX and none here, with advice for the log and for `explain`.
//!
//! They are ordinary topics, because applications may use them between their own publishers and subscribers.

/// Event of the incident that is recorded when a client uses an [`EmqxTopic`].
pub const EMQX_TOPIC_EVENT: &str = "unsupported EMQX topic";

/// Family of topics with a special meaning in EMQX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmqxTopic {
    /// First levels of the topics. `+` stands for any level.
    pub pattern: &'static str,
    /// Meaning in EMQX, and what to do instead.
    pub hint: &'static str,
}

impl EmqxTopic {
    /// Finds the family of a message's topic, which must not contain the client's mount point.
    #[inline]
    pub fn of_message(topic: &str) -> Option<Self> {
        find(MESSAGES, topic)
    }

    /// Finds the family of a topic filter, which must contain neither the client's mount point nor a share name. The caller
    /// must exclude declared queues and streams. `has_events` is the value of `presence.enabled`.
    pub fn of_subscription(filter: &str, has_events: bool) -> Option<Self> {
        let disabled_events = || find(DISABLED_EVENTS, filter).filter(|_| !has_events);
        find(SUBSCRIPTIONS, filter).or_else(disabled_events)
    }

    /// Prefixes that EMQX removes from a subscription, so that it matches the topics after the prefix.
    pub const SUBSCRIPTION_PREFIXES: [&str; 3] = ["$queue/", "$q/", "$exclusive/"];
}

/// Rows of patterns with their common hint.
type Table = &'static [(&'static [&'static str], &'static str)];

const FILE_TRANSFER: &str = "EMQX's file transfer is not supported, and the broker neither stores nor confirms files; \
     let an application subscribe to $file/# and $file-async/# and assemble them, or upload over HTTP";
const CLUSTER_LINKING: &str =
    "EMQX's cluster linking is not supported; connect the brokers with one of Dunlin's [[bridges]]";

const MESSAGES: Table = &[
    (
        &["$delayed/+"],
        "EMQX's delayed publishing is not supported, and the message never reaches the topic after the delay; publish \
         to that topic when the message is due, or let an application subscribe to $delayed/# and do so",
    ),
    (&["$file/+", "$file-async/+"], FILE_TRANSFER),
    (&["$LINK/+"], CLUSTER_LINKING),
    (
        &["$SETOPTS/+"],
        "EMQX's $SETOPTS/ is not supported, and the keep alive stays unchanged; reconnect with another keep alive",
    ),
];

const SUBSCRIPTIONS: Table = &[
    (
        &["$queue/+"],
        "EMQX treats $queue/FILTER as a shared subscription, or since version 6 creates the queue in \
         $queue/NAME/FILTER; here, subscribe to $share/GROUP/FILTER, or declare the queue with `dunlin queues add`",
    ),
    (
        &["$q/+"],
        "EMQX's $q/FILTER is not supported; run `dunlin queues add NAME --topic FILTER`, and subscribe to $queue/NAME",
    ),
    (
        &["$stream/+"],
        "EMQX can create the stream in $stream/NAME/FILTER; here, declare it with `dunlin streams add`",
    ),
    (
        &["$s/+"],
        "EMQX's $s/START/FILTER is not supported; run `dunlin streams add NAME --topic FILTER`, and subscribe to \
         $stream/NAME@START",
    ),
    (
        &["$exclusive/+"],
        "EMQX's exclusive subscriptions are not supported; subscribe without $exclusive/ and let only one client read \
         the topic, or use $share/GROUP/FILTER, which gives each message to one client",
    ),
    (
        &["$events/+"],
        "EMQX's $events/ topics for rules don't exist here; for connects and disconnects, set presence.enabled and \
         subscribe to $SYS/brokers/+/clients/+/+",
    ),
    (&["$file-response/+"], FILE_TRANSFER),
    (&["$LINK/+"], CLUSTER_LINKING),
    (
        &[
            "$SYS/brokers/+/clients/+/subscribed",
            "$SYS/brokers/+/clients/+/unsubscribed",
        ],
        "EMQX's events about subscriptions don't exist here; list the subscriptions of a client with the admin API",
    ),
    (
        &[
            "$SYS/brokers/+/version",
            "$SYS/brokers/+/uptime",
            "$SYS/brokers/+/datetime",
            "$SYS/brokers/+/sysdescr",
            "$SYS/brokers/+/stats",
            "$SYS/brokers/+/metrics",
            "$SYS/brokers/+/alarms",
            "$SYS/brokers/+/sysmon",
        ],
        "EMQX's statistics and alarms have other topics here; subscribe to $SYS/broker/#, or read the Prometheus metrics",
    ),
];

const DISABLED_EVENTS: Table = &[(
    &["$SYS/brokers/+/clients"],
    "EMQX publishes connect and disconnect events by default; here, set `presence.enabled = true`",
)];

#[inline]
fn find(table: Table, topic: &str) -> Option<EmqxTopic> {
    if !topic.starts_with('$') {
        return None;
    }
    table.iter().find_map(|&(patterns, hint)| {
        let pattern = patterns
            .iter()
            .find(|pattern| begins_with(topic, pattern))?;
        Some(EmqxTopic { pattern, hint })
    })
}

fn begins_with(topic: &str, pattern: &str) -> bool {
    let mut levels = topic.split('/');
    pattern.split('/').all(|expected| {
        levels
            .next()
            .is_some_and(|level| expected == "+" || expected == level)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_recognized_by_whole_levels() {
        for (topic, expected) in [
            ("$delayed/2/cmd/x", Some("$delayed/+")),
            ("$file-async/7/init", Some("$file-async/+")),
            ("$SETOPTS/mqtt/keepalive", Some("$SETOPTS/+")),
            ("$delayed", None),
            ("$delayedx/2/a", None),
            ("a/$delayed/2/a", None),
            ("$exclusive/a", None),
        ] {
            let found = EmqxTopic::of_message(topic);
            assert_eq!(found.map(|family| family.pattern), expected, "{topic}");
        }
    }

    #[test]
    fn subscriptions_that_work_here_get_no_hint() {
        let events = "$SYS/brokers/+/clients/#";
        for filter in [
            events,
            "$SYS/#",
            "$SYS/broker/uptime",
            "$delayed/#",
            "$file/#",
            "#",
        ] {
            assert_eq!(EmqxTopic::of_subscription(filter, true), None, "{filter}");
        }
        assert!(EmqxTopic::of_subscription(events, false).is_some());
        for prefix in EmqxTopic::SUBSCRIPTION_PREFIXES {
            assert!(EmqxTopic::of_subscription(&format!("{prefix}#"), true).is_some());
        }
    }
}
