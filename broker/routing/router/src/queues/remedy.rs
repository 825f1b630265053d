//! Advice for operators on how to free a queue, which alarms and the log share.

use crate::partitions::Partition;
use crate::sessions::reserved_ids::{
    BRIDGE_CLIENT_ID_PREFIX, BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, DEAD_LETTERS_CLIENT_ID_PREFIX,
    NODE_CLIENT_ID_PREFIX, QUEUE_CLIENT_ID_PREFIX, STREAM_CLIENT_ID_PREFIX,
};

/// Returns a part of a sentence with the command that frees the queue of the session with this client ID.
pub fn remedy_for_full_queue(client_id: &str) -> String {
    let owner = Partition::strip_from(client_id);
    let id = shell_arguments(&[client_id]);
    if let Some(name) = owner.strip_prefix(BRIDGE_CLIENT_ID_PREFIX) {
        format!(
            "repair its destination, remove any dead letters with `dunlin bridges --retry {name} --all` or \
             `--discard {name} --all`, or run `dunlin bridges --purge {name}` (if it is no longer configured, \
             `dunlin disconnect --session {id}`)"
        )
    } else if let Some(name) = owner.strip_prefix(QUEUE_CLIENT_ID_PREFIX) {
        let name = shell_arguments(&[name]);
        format!("add workers, or run `dunlin queues purge {name}`")
    } else if let Some(name) = owner.strip_prefix(BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX) {
        format!("retry the dead letters, or run `dunlin bridges --discard {name} --all`")
    } else if let Some(name) = owner.strip_prefix(DEAD_LETTERS_CLIENT_ID_PREFIX) {
        let name = shell_arguments(&[name]);
        format!("retry the dead letters, or run `dunlin queues discard --all {name}`")
    } else if let Some(name) = owner.strip_prefix(STREAM_CLIENT_ID_PREFIX) {
        let name = shell_arguments(&[name]);
        format!(
            "lower the stream's `max_age` or `max_bytes`: in the configuration file if that declares it, and otherwise \
             with `dunlin streams set --max-bytes SIZE {name}`"
        )
    } else if client_id.starts_with(NODE_CLIENT_ID_PREFIX) {
        "start the node that `dunlin cluster status` shows as down, or run `dunlin cluster remove NODE` if it is lost".into()
    } else {
        format!("let its client read the messages, or run `dunlin purge {id}`")
    }
}

/// Returns a part of a sentence with the commands that remove the dead letters of the remote system with this name.
pub fn remedy_for_dead_letters(name: &str) -> String {
    format!("run `dunlin bridges --retry {name} --all` or `dunlin bridges --discard {name} --all`")
}

/// Formats names as the last arguments of a command that operators paste into a shell. Clients choose their IDs, so
/// these can contain anything.
pub fn shell_arguments(names: &[&str]) -> String {
    let looks_like_option = names.iter().any(|name| name.starts_with('-'));
    let separator = looks_like_option.then_some("--");
    // Only U+0000 can't be quoted, which MQTT forbids.
    shlex::try_join(separator.into_iter().chain(names.iter().copied())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_can_be_pasted_into_a_shell() {
        for (client_id, command) in [
            ("pump-1", "`dunlin purge pump-1`"),
            ("$tenant/a/b c", "`dunlin purge '$tenant/a/b c'`"),
            ("--yes", "`dunlin purge -- --yes`"),
            ("it's", "`dunlin purge \"it's\"`"),
            ("$queue.-jobs", "`dunlin queues purge -- -jobs`"),
            ("$bridge.cloud", "`dunlin bridges --purge cloud`"),
            (
                "$bridge.db:1of3:topic",
                "`dunlin disconnect --session '$bridge.db:1of3:topic'`",
            ),
            (
                "$dead.$bridge.cloud",
                "`dunlin bridges --discard cloud --all`",
            ),
        ] {
            let remedy = remedy_for_full_queue(client_id);
            assert!(remedy.contains(command), "{remedy}");
        }
    }
}
