//! `dunlin cluster promote`: serves the sessions of a lost node from an outdated replica.

use dunlin_api::cluster::{OutdatedReplica, PROMOTE, STATUS};
use dunlin_text::timestamps::format_utc;

use crate::commands::api_client::ApiClient;
use crate::error::{Result, bail};

/// Promotes the best outdated replica of a node's sessions, or only describes this unless `is_confirmed` is set. Returns
/// the text to print.
///
/// # Errors
/// The sessions need no promotion or have no outdated replica, or the broker returned an error.
pub fn promote(api: &ApiClient, name: &str, is_confirmed: bool) -> Result<String> {
    let status = api.call(STATUS)?;
    let mut stores = status.unavailable_stores.iter();
    let Some(store) = stores.find(|store| store.owner == name) else {
        bail!(
            "no replica was promoted: the cluster doesn't list the sessions of {name} as unavailable, and promoting \
             an outdated replica is only for sessions that no node can serve; see `dunlin cluster status`"
        );
    };
    let Some(replica) = &store.outdated_replica else {
        bail!(
            "no reachable node has a replica of the sessions of {name}: start {name} or a node with a replica, or delete \
             the sessions with `dunlin cluster remove --with-sessions`"
        );
    };
    let (holder, sessions) = (&replica.node, store.sessions);
    let loss = format!(
        "The replica may lack {}: messages, subscriptions and new sessions. Messages that were delivered in this time \
         can be delivered again, also with QoS 2.",
        describe_changes_replica_may_lack(replica)
    );
    if !is_confirmed {
        return Ok(format!(
            "{holder} would serve the {sessions} persistent sessions of {name} from an outdated replica.\n{loss}\nIf {name} \
             returns afterwards, it discards these changes too. Start {name} instead if you can, or add --yes to continue.\n"
        ));
    }
    api.ask(PROMOTE.at(name))?;
    Ok(format!(
        "{holder} takes over the {sessions} persistent sessions of {name}.\n{loss}\n"
    ))
}

/// Describes the changes that an outdated replica may lack.
pub fn describe_changes_replica_may_lack(replica: &OutdatedReplica) -> String {
    match replica.since {
        Some(since) => format!(
            "changes that were acknowledged since {}",
            format_utc(since.saturating_mul(1_000))
        ),
        None => "changes that were acknowledged since the sessions moved to another node".into(),
    }
}
