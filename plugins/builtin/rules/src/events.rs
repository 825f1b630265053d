//! Client events, the only messages with a leading `$` that rules get outside a `map`.

use dunlin_sdk::topic;

const EVENTS: [&str; 3] = [
    "$SYS/brokers/+/clients/+/connected",
    "$SYS/brokers/+/clients/+/disconnected",
    "$SYS/clients/+/state",
];

/// Checks that a rule for local messages (one without the option `direction`) uses no topics that start with `$`,
/// except for client events in its `filter`. An error starts with the key of the invalid value.
pub fn check_reserved_topics(filter: &str, topic: &str) -> Result<(), String> {
    const RESERVED: &str =
        "only rules for a `map`, with a `direction`, can use topics that start with $";
    if filter.starts_with('$') && !EVENTS.iter().any(|event| selects(filter, event)) {
        return Err(format!(
            "filter: {RESERVED}, except for client events: {}",
            EVENTS.join(", ")
        ));
    }
    if topic.starts_with('$') {
        return Err(format!("topic: {RESERVED}"));
    }
    Ok(())
}

/// Returns whether `filter` matches the topic pattern `event`, such as `$SYS/clients/+/state`, for at least one client.
/// The filter must spell out the first two levels, so that it can't match the statistics below `$SYS/broker/`.
fn selects(filter: &str, event: &str) -> bool {
    let mut levels = filter.split('/');
    let example = event.split('/').map(|level| match levels.next() {
        Some(name) if level == "+" => name,
        _ => level,
    });
    let example: Vec<&str> = example.collect();
    filter.starts_with(&example[..2].join("/")) && topic::matches(filter, &example.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_filters_for_events_may_start_with_a_dollar() {
        for filter in [
            "$SYS/brokers/#",
            "$SYS/brokers/a/clients/b/+",
            "$SYS/clients/+/state",
        ] {
            assert_eq!(check_reserved_topics(filter, "a"), Ok(()));
        }
        for filter in [
            "$SYS/#",
            "$SYS/broker/uptime",
            "$SYS/brokers/+/clients/+/subscribed",
            "$a",
        ] {
            assert!(check_reserved_topics(filter, "a").is_err(), "{filter}");
        }
    }
}
