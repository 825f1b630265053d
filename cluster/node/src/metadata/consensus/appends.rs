//! Merges successive appends for a follower, which then syncs and responds once. Raft creates one for each proposal.
//! Successive heartbeats are merged too.

use raft::eraftpb::{Message, MessageType};

/// Maximum size of the entries of a merged append.
const MAX_MERGED_BYTES: usize = 256 << 10;

/// Returns messages with the same effect. Those for one node keep their order.
pub(super) fn merge(messages: Vec<Message>) -> Vec<Message> {
    let mut merged = Vec::<Message>::with_capacity(messages.len());
    for mut message in messages {
        match merged.iter_mut().rfind(|earlier| earlier.to == message.to) {
            Some(earlier) if continues(earlier, &message) => {
                earlier.commit = message.commit;
                for entry in message.take_entries().into_vec() {
                    earlier.entries.push(entry);
                }
            }
            // The response to the later heartbeat also confirms the rounds of the earlier one.
            Some(earlier) if repeats_heartbeat(earlier, &message) => *earlier = message,
            _ => merged.push(message),
        }
    }
    merged
}

fn repeats_heartbeat(earlier: &Message, later: &Message) -> bool {
    let is_heartbeat = |message: &Message| message.get_msg_type() == MessageType::MsgHeartbeat;
    is_heartbeat(earlier) && is_heartbeat(later) && earlier.term == later.term
}

fn continues(earlier: &Message, later: &Message) -> bool {
    let is_append = |message: &Message| message.get_msg_type() == MessageType::MsgAppend;
    let entries = earlier.entries.iter().chain(&later.entries);
    is_append(earlier)
        && is_append(later)
        && earlier.term == later.term
        && earlier.index + earlier.entries.len() as u64 == later.index
        && entries.map(|entry| entry.data.len()).sum::<usize>() <= MAX_MERGED_BYTES
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    fn append(to: u64, term: u64, after: u64, count: u64, commit: u64) -> Message {
        let entries = (after + 1..=after + count).map(|index| Entry {
            index,
            ..Entry::default()
        });
        Message {
            msg_type: MessageType::MsgAppend,
            to,
            term,
            index: after,
            commit,
            entries: entries.collect(),
            ..Message::default()
        }
    }

    #[test]
    fn only_the_last_of_successive_heartbeats_is_sent() {
        let heartbeat = |to, context: &[u8]| Message {
            msg_type: MessageType::MsgHeartbeat,
            to,
            context: context.to_vec().into(),
            ..Message::default()
        };
        let sent = vec![heartbeat(2, b""), heartbeat(3, b""), heartbeat(2, b"round")];
        assert_eq!(merge(sent), [heartbeat(2, b"round"), heartbeat(3, b"")]);
    }

    #[test]
    fn successive_appends_for_a_follower_become_one() {
        let sent = vec![
            append(2, 1, 5, 1, 4),
            append(3, 1, 5, 1, 4),
            append(2, 1, 6, 2, 4),
            append(2, 1, 8, 0, 5),
        ];
        assert_eq!(merge(sent), [append(2, 1, 5, 3, 5), append(3, 1, 5, 1, 4)]);
    }

    #[test]
    fn appends_with_a_gap_or_another_term_stay_apart() {
        let sent = vec![
            append(2, 1, 5, 0, 4),
            append(2, 1, 3, 1, 4),
            append(2, 2, 4, 1, 4),
        ];
        assert_eq!(merge(sent.clone()), sent);
    }
}
