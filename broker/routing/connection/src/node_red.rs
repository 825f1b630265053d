//! Topics with which Node-RED gets the messages of queues and streams.
//!
//! Node-RED acknowledges each message, but passes it to a node only if its topic matches the node's filter as written,
//! apart from `$share/NAME/`. With their original topics, it would delete the messages of a queue unseen.

/// Reason why Node-RED gets no messages of a queue through `$share/NAME/#`.
pub(crate) const SHARED_WILDCARD_REFUSAL: &str = "Node-RED matches no topic with $share/NAME/#, and would delete the \
                                                  messages of the queue: subscribe to $share/NAME/FILTER with a filter \
                                                  such as jobs/#, or to $queue/NAME";

/// Number of hexadecimal digits after `nodered` in a client ID that Node-RED has generated.
const GENERATED_DIGITS: usize = 16;

/// Returns whether Node-RED has generated a client ID, or the ID begins with the word `nodered` or `node-red`, in any
/// case. Nothing else in a connection identifies Node-RED.
pub(crate) fn is_client_id(client_id: &str) -> bool {
    let client_id = client_id.to_ascii_lowercase();
    let mut rests = ["nodered", "node-red"]
        .into_iter()
        .filter_map(|name| client_id.strip_prefix(name));
    rests.any(|rest| {
        let is_generated =
            rest.len() == GENERATED_DIGITS && rest.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_generated || !rest.starts_with(char::is_alphabetic)
    })
}

/// Returns a topic for a message that matches `filter`, which is `$queue/NAME[/FILTER]` or `$stream/NAME[/FILTER]`.
pub(crate) fn matching_topic(filter: &str, topic: &str) -> String {
    match filter.match_indices('/').nth(1) {
        Some((end, _)) => format!("{}/{topic}", &filter[..end]),
        None => filter.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_name_identifies_node_red() {
        for client_id in [
            "noderedc6934f9e2b7373b2",
            "nodered_c6934f9e2b7373b2",
            "nodered",
            "NodeRED2",
            "Node-RED-kitchen",
        ] {
            assert!(is_client_id(client_id), "{client_id}");
        }
        for client_id in ["", "node", "node-redis", "noderedis", "to-nodered"] {
            assert!(!is_client_id(client_id), "{client_id}");
        }
    }

    #[test]
    fn topics_begin_like_their_filter() {
        for (filter, expected) in [
            ("$queue/jobs", "$queue/jobs"),
            ("$queue/jobs/#", "$queue/jobs/a/b"),
            ("$stream/log@1h/a/+", "$stream/log@1h/a/b"),
        ] {
            assert_eq!(matching_topic(filter, "a/b"), expected);
        }
    }
}
