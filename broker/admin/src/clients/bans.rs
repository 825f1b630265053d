//! `bans`: lists, sets and lifts bans of clients, users and addresses.

use std::collections::HashSet;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::Nothing;
use dunlin_api::bans::{BanSet, Bans, Request, Told};
use dunlin_auth::network_of;
use dunlin_codec::ReasonCode;
use dunlin_connection::{Ban, BanGate, BanTarget, MAX_BANS, MissingBanListReason};
use dunlin_router::{Session, is_feed_client_id};
use dunlin_subsystems::clients::bans::{from_record, to_record};
use dunlin_subsystems::clients::sessions;
use dunlin_time::ClockReading;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::call::Call;
use crate::context::Admin;
use crate::http::parameter::{NODE, Parameter, ParameterType};
use crate::http::reply::{self, Answer};
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::peers::request::NodeRequest;
use crate::route::Route;

pub fn routes() -> Vec<Route> {
    let about_all = "Include manual bans that ended within the last seven days";
    let about_add = "Ban a client ID, a user name, an address, or a client ID from an address";
    vec![
        Route::get("bans", "Bans with their expiry and reason", list)
            .with_parameters(&[
                NODE,
                Parameter::new(
                    INCLUDE_LIFTED_BANS_PARAMETER,
                    ParameterType::Flag,
                    about_all,
                ),
            ])
            .on_all_nodes(merge_bans),
        Route::post_json("bans", about_add, add).on_all_nodes(|answers| {
            merge_change(answers).map(|(set, missing)| BanSet { missing, ..set })
        }),
        Route::delete("bans/{kind}/{value}", "Lift a ban", lift).on_all_nodes(|answers| {
            merge_change(answers).map(|(Nothing {}, missing)| Told { missing })
        }),
    ]
}

const INCLUDE_LIFTED_BANS_PARAMETER: &str = "all";
/// Interval at which this node fetches the bans from the other nodes.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which a node that has no ban list yet requests one from the other nodes.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time that a request to set or lift a ban waits until a newly started node has its ban list.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

async fn list(call: &Call) -> Answer<Bans> {
    let clock = call.admin.router.read_clock();
    let now = clock.wall;
    let bans = call.admin.admissions.bans();
    // Don't send an incomplete ban list to another node, which would treat it as complete.
    match bans.gate().missing().filter(|_| call.caller.is_node) {
        Some(MissingBanListReason::NeverStored) => return Err(reply::not_found(BanGate::REASON)),
        Some(MissingBanListReason::Lost) => return Err(reply::conflict(BanGate::REASON)),
        None => {}
    }
    let mut bans = match call.flag(INCLUDE_LIFTED_BANS_PARAMETER) {
        Some(true) => bans.list_with_lifted(now),
        _ => bans.list(now),
    };
    bans.sort_by_key(|(_, ban)| ban.until.map_or(u64::MAX, |until| until.0));
    let bans = bans
        .iter()
        .map(|(who, ban)| describe(who, ban, clock))
        .collect();
    let missing = Vec::new();
    let now_at = call.caller.is_node.then(|| clock.date_ms(now));
    Ok(Bans {
        bans,
        missing,
        now_at,
    })
}

/// Converts a ban for the API. Its times are converted from the broker's internal clock, which ignores changes of the
/// system clock, to dates of the system clock.
fn describe(who: &BanTarget, ban: &Ban, clock: ClockReading) -> dunlin_api::bans::Ban {
    let mut ban = ban.clone();
    ban.shift(clock.system_clock_offset_ms());
    to_record(who, &ban)
}

/// Merges the ban lists of all nodes. If several nodes have a ban with the same target, it is listed once.
fn merge_bans(answers: NodeReplies) -> Answer<Bans> {
    let parts = answers.replies.iter().filter_map(NodeReply::parse::<Bans>);
    let mut bans: Vec<_> = parts.flat_map(|part| part.bans).collect();
    let mut targets = HashSet::new();
    bans.retain(|ban| targets.insert((ban.kind.clone(), ban.value.clone())));
    let missing = answers.missing;
    Ok(Bans {
        bans,
        missing,
        now_at: None,
    })
}

/// Merges the replies of all nodes to a request that sets or lifts a ban. The request succeeds if at least one node
/// applied it. Also returns the nodes that didn't reply; they fetch the change later, in [`sync_from_nodes`].
fn merge_change<T: DeserializeOwned>(answers: NodeReplies) -> Answer<(T, Vec<String>)> {
    match answers.replies.iter().find_map(NodeReply::parse) {
        Some(done) => Ok((done, answers.missing)),
        None => Err(answers.first_success()),
    }
}

/// Periodically fetches the bans set by operators from other nodes, because this node may have been unreachable when a
/// ban was set or lifted. Never returns.
pub async fn sync_from_nodes(admin: Rc<Admin>) {
    let request_to_nodes = NodeRequest::from_this_node(&format!(
        "/api/v1/bans?{INCLUDE_LIFTED_BANS_PARAMETER}=true"
    ));
    let gate = admin.admissions.bans().gate();
    loop {
        let (answers, _) = request_to_nodes.send_to_all(&admin.cluster).await;
        let mut has_list = false;
        for part in answers.iter().filter_map(NodeReply::parse::<Bans>) {
            has_list = true;
            let known = part.bans.into_iter().filter_map(from_record);
            // Convert the times with the other node's clock, so that a ban keeps its remaining time if the clocks
            // differ.
            let mut clock = admin.router.read_clock();
            clock.system_ms = part.now_at.unwrap_or(clock.system_ms);
            for (who, mut ban) in known.filter(|(_, ban)| ban.operator.is_some()) {
                ban.shift(-clock.system_clock_offset_ms());
                let (bans, now) = (admin.admissions.bans(), admin.router.now().wall);
                if bans.merge(&who, &ban, now) {
                    disconnect(&admin, &who).await;
                }
            }
        }
        let is_complete = match gate.missing() {
            None => true,
            Some(MissingBanListReason::Lost) => has_list,
            Some(MissingBanListReason::NeverStored) => {
                has_list || cluster_never_stored_bans(&admin, &answers).await
            }
        };
        if is_complete {
            gate.open_for_clients();
            sleep(SYNC_INTERVAL).await;
        } else {
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether the replies of the other nodes show that the cluster has never stored a ban list.
async fn cluster_never_stored_bans(admin: &Admin, replies: &[NodeReply]) -> bool {
    let Some(nodes) = admin.cluster.view(&admin.router).await else {
        return false;
    };
    if replies
        .iter()
        .any(|reply| reply.status != StatusCode::NOT_FOUND)
    {
        return false;
    }
    let mut others = nodes.others;
    others.retain(|node| node.failover_instance != Some(true));
    // Names only filter out failover instances and unknown nodes here. They needn't be unique, so the code below counts
    // the replies instead of matching each to its node.
    let is_node = |name: &str| others.iter().any(|node| node.name == name);
    let replied = replies.iter().filter(|reply| is_node(&reply.node)).count();
    let links = nodes.own.round_trips.iter();
    let linked = links.filter(|link| is_node(&link.node)).count();
    let running = others
        .iter()
        .filter(|node| {
            matches!(
                node.status.as_deref(),
                Some("ready" | "unready" | "unreachable")
            )
        })
        .count();
    // Every node that has finished starting must have replied that it has no ban list. Of all connected nodes, which
    // include starting ones, half are enough: a start can take long, and a minority of the nodes must not block a new
    // or updated cluster.
    replied >= running && 2 * replied >= linked
}

/// Waits briefly until this node has loaded or received the ban list, and otherwise refuses the request to set or lift
/// a ban. Without the complete list, the node would be unable to save the change.
async fn require_list(admin: &Admin) -> Answer<()> {
    let opened = admin.admissions.bans().gate().wait_until_open();
    let waited = timeout(LIST_TIMEOUT, opened).await;
    waited.map_err(|_| reply::conflict(BanGate::REASON))
}

async fn add(call: &Call, request: Request) -> Answer<BanSet> {
    let who = BanTarget::parse(&request.kind, &request.value).map_err(reply::bad_request)?;
    let admin = &call.admin;
    require_list(admin).await?;
    let clock = admin.router.read_clock();
    let now = clock.wall;
    let seconds = request
        .seconds
        .map(|seconds| Duration::from_secs(seconds.into()));
    let ban = Ban {
        until: seconds.map(|seconds| now + seconds),
        reason: request
            .reason
            .unwrap_or_else(|| "banned by an operator".into()),
        operator: Some(call.caller.name.clone().unwrap_or_else(|| "admin".into())),
        updated_at: now,
        version: clock.date_ms(now),
    };
    let warning = match &who {
        BanTarget::User(user) => admin.short_name_warning(user),
        _ => None,
    };
    let mut answer = BanSet {
        ban: describe(&who, &ban, clock),
        missing: Vec::new(),
        warnings: warning.map(|warning| vec![warning]),
    };
    if admin.admissions.bans().add(who.clone(), ban, None).is_err() {
        let what = format!("limit of {MAX_BANS} manual bans reached: lift some first");
        return Err(reply::conflict(&what));
    }
    // Use a separate task, which continues if the caller closes its connection. It only fails if the runtime stops.
    let shared = Rc::clone(admin);
    let _ = spawn_local(async move { disconnect(&shared, &who).await }).await;
    if let Err(cause) = admin.save_bans().await {
        let warning = format!("The ban applies, but a restart may lose it: {cause}.");
        answer.warnings.get_or_insert_default().push(warning);
    }
    Ok(answer)
}

/// Disconnects all clients that a ban applies to, and discards their wills.
async fn disconnect(admin: &Admin, who: &BanTarget) {
    let router = &admin.router;
    let is_banned = |session: &Arc<Session>| {
        let info = session.client_info();
        let comes_from = |address: &IpAddr| {
            let own = info.address().map(|own| own.ip());
            own.is_some_and(|own| [own, network_of(own)].contains(address))
        };
        match who {
            BanTarget::Client(id) => *session.client_id == **id,
            BanTarget::User(name) => {
                admin.listeners.borrow().user_of(session).as_deref() == Some(&**name)
            }
            BanTarget::Address(address) => comes_from(address),
            BanTarget::Device(id, address) => *session.client_id == **id && comes_from(address),
        }
    };
    let visit = |session: Arc<Session>| {
        if is_banned(&session) {
            dunlin_router::revoke(
                router,
                &session,
                ReasonCode::AdministrativeAction,
                "banned by the operator",
            );
        }
    };
    match who {
        BanTarget::Client(id) | BanTarget::Device(id, _) => {
            if let Some(session) = router.session(id).filter(|_| !is_feed_client_id(id)) {
                visit(session);
            }
        }
        _ => sessions::for_each(router, visit).await,
    }
}

async fn lift(call: &Call) -> Answer<Nothing> {
    require_list(&call.admin).await?;
    let (kind, value) = (call.text("kind"), call.text("value"));
    let who = BanTarget::parse(kind.unwrap_or_default(), value.unwrap_or_default());
    let (bans, now) = (call.admin.admissions.bans(), call.admin.router.now().wall);
    if !who.is_ok_and(|who| bans.lift(&who, now)) {
        return Err(reply::not_found("no such ban"));
    }
    // Ignore a failure to save: the ban is lifted in memory, and the next attempt to write the file logs the error.
    let _ = call.admin.save_bans().await;
    Ok(Nothing {})
}
