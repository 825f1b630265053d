//! `bans`: lists, sets and lifts bans of clients, users and addresses.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::network_of;
use dunlin_codec::ReasonCode;
use dunlin_connection::{Ban, BanTarget, MAX_BANS};
use dunlin_router::{Router, Session};
use dunlin_subsystems::clients::bans::BanRecord;
use dunlin_subsystems::clients::sessions;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::call::Call;
use crate::context::Admin;
use crate::http::parameter::{NODE, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::peers::replies::NodeReplies;
use crate::peers::request::NodeRequest;
use crate::route::Route;

pub const ROUTES: &[Route] = &[
    Route::get("bans", "Bans with their expiry and reason", |call| {
        Box::pin(async move { list(&call) })
    })
    .with_parameters(&[
        NODE,
        Parameter::new(
            ALL,
            ParameterType::Flag,
            "Include manual bans that ended within the last seven days",
        ),
    ])
    .on_all_nodes(merge_bans),
    Route::post(
        "bans",
        "Ban a client ID, a user name, an address, or a client ID from an address",
        |call| Box::pin(async move { add(&call).await }),
    )
    .on_all_nodes(merge_change),
    Route::delete("bans/{kind}/{value}", "Lift a ban", |call| {
        Box::pin(async move { lift(&call) })
    })
    .on_all_nodes(merge_change),
];

const ALL: &str = "all";
/// Interval at which this node fetches the bans from the other nodes.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    kind: String,
    value: String,
    /// Duration of the ban in seconds. If it is missing, the ban lasts until an operator lifts it.
    #[serde(default)]
    seconds: Option<u32>,
    #[serde(default)]
    reason: Option<String>,
}

fn list(call: &Call) -> Reply {
    let now = call.admin.router.now().wall;
    let bans = call.admin.admissions.bans();
    let mut bans = match call.flag(ALL) {
        Some(true) => bans.list_with_lifted(now),
        _ => bans.list(now),
    };
    bans.sort_by_key(|(_, ban)| ban.until.map_or(u64::MAX, |until| until.0));
    let bans: Vec<_> = bans
        .iter()
        .map(|(who, ban)| BanRecord::new(who, ban))
        .collect();
    reply::json(&json!({ "bans": bans }))
}

/// Merges the ban lists of all nodes. If several nodes have a ban with the same target, it is listed once.
fn merge_bans(answers: NodeReplies) -> Reply {
    let mut bans: Vec<&Value> = Vec::new();
    for answer in &answers.replies {
        for ban in answer.value["bans"].as_array().into_iter().flatten() {
            let is_same =
                |known: &&Value| ["kind", "value"].iter().all(|key| known[*key] == ban[*key]);
            if !bans.iter().any(is_same) {
                bans.push(ban);
            }
        }
    }
    reply::json(&json!({ "bans": bans, "missing": answers.missing }))
}

/// Merges the replies of all nodes to a request that sets or lifts a ban. The request succeeds if at least one node
/// applied it. `missing` lists nodes that didn't reply; they fetch the change later, in [`sync_from_nodes`].
fn merge_change(answers: NodeReplies) -> Reply {
    let mut given = answers.replies.iter();
    let done = given.find(|answer| answer.status.is_success());
    let Some(mut answer) = done.map(|done| done.value.clone()) else {
        return answers.first_success();
    };
    answer["missing"] = json!(answers.missing);
    reply::json(&answer)
}

/// Periodically fetches the bans set by operators from other nodes, because this node may have been unreachable when a
/// ban was set or lifted. Never returns.
pub async fn sync_from_nodes(admin: Rc<Admin>) {
    let request_to_nodes = NodeRequest::from_this_node(&format!("/api/v1/bans?{ALL}=true"));
    loop {
        let (answers, _) = request_to_nodes.send_to_all(&admin.cluster).await;
        for mut answer in answers {
            let entries = serde_json::from_value(answer.value["bans"].take());
            let entries: Vec<BanRecord> = entries.unwrap_or_default();
            let known = entries.into_iter().filter_map(BanRecord::into_ban);
            for (who, ban) in known.filter(|(_, ban)| ban.operator.is_some()) {
                let (bans, now) = (admin.admissions.bans(), admin.router.now().wall);
                if bans.merge(&who, &ban, now) {
                    disconnect(&admin.router, &who).await;
                }
            }
        }
        sleep(SYNC_INTERVAL).await;
    }
}

async fn add(call: &Call) -> Reply {
    let request: Request = match call.json() {
        Ok(request) => request,
        Err(refusal) => return refusal,
    };
    let who = match BanTarget::parse(&request.kind, &request.value) {
        Ok(who) => who,
        Err(what) => return reply::bad_request(what),
    };
    let admin = &call.admin;
    let now = admin.router.now().wall;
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
    };
    let answer = json!(BanRecord::new(&who, &ban));
    if admin.admissions.bans().add(who.clone(), ban, None).is_err() {
        let what = format!("limit of {MAX_BANS} manual bans reached: lift some first");
        return reply::error(StatusCode::CONFLICT, &what);
    }
    // A task of its own continues if the caller closes its connection. It only fails if the runtime stops.
    let router = admin.router.clone();
    let _ = spawn_local(async move { disconnect(&router, &who).await }).await;
    reply::json(&answer)
}

/// Disconnects all clients that a ban applies to, and discards their wills.
async fn disconnect(router: &Router, who: &BanTarget) {
    let is_banned = |session: &Arc<Session>| {
        let info = session.client_info();
        let comes_from = |address: &IpAddr| {
            let own = info.address().map(|own| own.ip());
            own.is_some_and(|own| [own, network_of(own)].contains(address))
        };
        match who {
            BanTarget::Client(id) => *session.client_id == **id,
            BanTarget::User(name) => info.user.as_deref() == Some(&**name),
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
            if let Some(session) = router.session(id) {
                visit(session);
            }
        }
        _ => sessions::for_each(router, visit).await,
    }
}

fn lift(call: &Call) -> Reply {
    let (kind, value) = (call.text("kind"), call.text("value"));
    let who = BanTarget::parse(kind.unwrap_or_default(), value.unwrap_or_default());
    let (bans, now) = (call.admin.admissions.bans(), call.admin.router.now().wall);
    match who.map(|who| bans.lift(&who, now)) {
        Ok(true) => reply::json(&json!({})),
        Ok(false) | Err(_) => reply::not_found("no such ban"),
    }
}
