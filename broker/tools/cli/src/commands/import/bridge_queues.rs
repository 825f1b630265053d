//! Assigns the sessions of Mosquitto's bridges to Dunlin's bridges, which use other client IDs.

use std::collections::BTreeMap;

use dunlin_config::mosquitto::database::{Database, DeliveryState};
use dunlin_config::mosquitto::stored_state::{BridgeSession, LOCAL_PREFIX};

use crate::commands::output::count;

/// Names of bridges, by the client ID of their session in a `mosquitto.db`.
pub type BridgeNames<'a> = BTreeMap<&'a str, &'a str>;

/// Finds the sessions of the configured bridges in the database.
pub fn find<'a>(database: &Database<'a>, bridges: &'a [BridgeSession]) -> BridgeNames<'a> {
    let client_ids = || database.sessions.iter().map(|session| session.client_id);
    let mut names = BridgeNames::new();
    let mut missing = Vec::new();
    for bridge in bridges {
        match client_ids().find(|id| *id == bridge.client_id) {
            Some(client_id) => drop(names.insert(client_id, &bridge.name)),
            None => missing.push(bridge),
        }
    }
    // Matches the remaining bridges regardless of the host name in their client IDs, because the database may come from
    // another machine or a container. Ambiguous matches are skipped.
    for bridge in &missing {
        let fits =
            |id: &&str| !names.contains_key(id) && bridge.matches_client_id_ignoring_host_name(id);
        let found: Vec<_> = client_ids().filter(fits).collect();
        if let [client_id] = found[..] {
            let rivals = missing.iter();
            let rivals =
                rivals.filter(|rival| rival.matches_client_id_ignoring_host_name(client_id));
            if rivals.count() == 1 {
                names.insert(client_id, &bridge.name);
            }
        }
    }
    names
}

/// Returns a warning for each session with queued messages that seems to belong to a bridge, but to none in `names`.
pub fn unassigned(database: &Database<'_>, names: &BridgeNames<'_>) -> Vec<String> {
    let mut queued = BTreeMap::<&str, usize>::new();
    for entry in &database.queued {
        if entry.state != DeliveryState::AwaitingPubrel {
            *queued.entry(entry.client_id).or_default() += 1;
        }
    }
    // Mosquitto 2.0.11 stores the sessions of bridges without an expiry interval.
    let sessions = database.sessions.iter().filter(|session| {
        let is_bridge = session.client_id.starts_with(LOCAL_PREFIX) || session.expiry_secs == 0;
        is_bridge && !names.contains_key(session.client_id)
    });
    let warnings = sessions.filter_map(|session| {
        let messages = count(*queued.get(session.client_id)?, "queued message");
        Some(format!(
            "{messages} of {}, which seems to be a bridge that is not in the mosquitto.conf; no bridge \
             forwards the messages of this session",
            session.client_id
        ))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use dunlin_config::mosquitto::database::{QueuedMessage, Session};
    use dunlin_config::mosquitto::lines::parse;
    use dunlin_config::mosquitto::stored_state::StoredState;

    #[test]
    fn sessions_of_other_hosts_are_assigned_only_if_they_are_unambiguous() {
        let mut database = Database::default();
        for client_id in [
            "near",
            "local.old.b",
            "local.old.c",
            "local.older.c",
            "lamp",
        ] {
            database.sessions.push(Session {
                client_id,
                expiry_secs: u32::MAX,
                expires_at_secs: 0,
            });
            database.queued.push(QueuedMessage {
                client_id,
                message_id: 1,
                packet_id: 1,
                qos: 1,
                retain: false,
                state: DeliveryState::Queued,
            });
        }
        let text = "connection a\nlocal_clientid near\nconnection b\nconnection c";
        let state = StoredState::of(&parse(&Path::new("m.conf").into(), text));
        let names = find(&database, &state.bridges);
        assert_eq!(names, [("near", "a"), ("local.old.b", "b")].into());
        let warnings = unassigned(&database, &names);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].starts_with("1 queued message of local.old.c,"));
    }
}
