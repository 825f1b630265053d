//! `bans`: lists, sets and lifts bans of clients, users, addresses and filters.

mod disconnect;
mod fallback;
mod filters;

use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::bans::{
    ADD, ADD_MATCHING, ALL, AUTOMATIC, BanLifted, BanQuestion, BanSet, BanTerms, Bans, IF_VERSION,
    LIFT, MAX_REASON_CHARACTERS, MAX_VALUE_CHARACTERS, PATTERN, Request,
};
use dunlin_api::clients::CONFIRM;
use dunlin_catalog::{CommitError, shorten_author};
use dunlin_connection::{Ban, BanTarget, ClientFilter};
use dunlin_managed::bans::record::to_record;
use dunlin_time::ClockReading;
use hyper::StatusCode;
use tokio::task::spawn_local;
use tokio::time::timeout;

use self::disconnect::disconnect;
pub use self::disconnect::reason_for_session;
pub use self::filters::ineffective;
use super::labels::{self, KeptLabels};
use super::selection;
use crate::access::change::wait_for_other_nodes;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::peers::replies::NodeReplies;
use crate::peers::request::NodeRequest;
use crate::tenant_scope::{self, OwnUsers};

/// Interval at which pending changes are stored in the catalog, and expired bans are removed from it.
const COMMIT_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which a request waits until its change is in the catalog.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);

/// Disconnects the clients that other nodes have banned, and keeps the catalog up to date. Never returns.
pub async fn run(admin: Rc<Admin>) {
    spawn_local(disconnect::follow_other_nodes(admin.clone()));
    fallback::fetch_from_nodes(&admin).await;
    let mut has_failed = false;
    loop {
        if admin.bans.has_pending() {
            // Another node may know that a pending ban was lifted.
            fallback::fetch_from_nodes(&admin).await;
        }
        let outcome = admin.bans.commit().await;
        if let Err(error) = &outcome
            && !has_failed
        {
            tracing::warn!(%error, "cannot store changed bans, retrying; they apply on this node");
        }
        has_failed = outcome.is_err();
        admin.router.ticks().sleep_at_most(COMMIT_INTERVAL).await;
    }
}

pub async fn list(call: &Call) -> Answer<Bans> {
    let clock = call.admin.router.read_clock();
    let table = call.admin.admissions.bans();
    let wants_all = call.flag(ALL.name) == Some(true);
    let entries = if wants_all {
        table.list_with_lifted(clock.wall)
    } else {
        table.list(clock.wall)
    };
    let users = OwnUsers::of(call);
    let catalog = call.admin.catalog.current();
    // A node that fetches the bans computes their remaining times from the dates and `now_at`.
    let needs_own_dates = wants_all && call.caller.is_node;
    let running = call.admin.config.running();
    let kept = KeptLabels::new(&call.admin, &running.current.config.presence);
    let mut bans = Vec::new();
    for (target, ban) in entries {
        if check_target(call, &users, &target).is_err() {
            continue;
        }
        let mut record = describe(&target, &ban, clock);
        if let Some(stored) = catalog.ban(&target)
            && stored.version == ban.version
            && !needs_own_dates
        {
            record.since_at = stored.since_at;
            record.until_at = stored.until_at;
            record.version = (stored.version != stored.since_at).then_some(stored.version);
        }
        if users.is_limited() && ban.tenant != call.caller.tenant {
            record.by = Some("operator".into());
        }
        record.can_change = users.is_limited().then(|| !is_foreign(call, &target));
        record.warning = filters::warning(&call.admin, &kept, &target);
        bans.push(record);
    }
    sort(&mut bans);
    Ok(Bans {
        bans,
        missing: Vec::new(),
        now_at: call.caller.is_node.then(|| clock.date_ms(clock.wall)),
    })
}

/// Sorts bans by their end, with permanent ones last, and then by kind and value.
fn sort(bans: &mut [dunlin_api::bans::Ban]) {
    bans.sort_by_cached_key(|ban| {
        let end = ban.until_at.unwrap_or(u64::MAX);
        (end, ban.kind.clone(), ban.value.clone())
    });
}

/// Converts a ban for the API. Its times are converted from the broker's internal clock, which ignores changes of the
/// system clock, to dates of the system clock.
fn describe(who: &BanTarget, ban: &Ban, clock: ClockReading) -> dunlin_api::bans::Ban {
    let mut ban = ban.clone();
    ban.shift(clock.system_clock_offset_ms());
    to_record(who, &ban)
}

/// Merges the ban lists of all nodes. If several nodes have a ban with the same target, it is listed once.
pub fn merge_bans(answers: NodeReplies) -> Answer<Bans> {
    let (parts, missing) = answers.parts_or_missing::<Bans>();
    let mut bans: Vec<_> = parts.into_iter().flat_map(|part| part.bans).collect();
    // The entry of a node on which a ban doesn't work takes precedence.
    bans.sort_by_key(|ban| ban.warning.is_none());
    let mut targets = HashSet::new();
    bans.retain(|ban| targets.insert((ban.kind.clone(), ban.value.clone())));
    sort(&mut bans);
    Ok(Bans {
        bans,
        missing,
        now_at: None,
    })
}

pub async fn add(call: &Call, mut request: Request) -> Answer<BanSet> {
    check_length("value", &request.value, MAX_VALUE_CHARACTERS)?;
    if !matches!(&*request.kind, "client" | "user" | "address" | "device") {
        let what =
            "kind: must be client, user, address or device; POST bans/matching bans by filter";
        return Err(reply::bad_request(what));
    }
    let terms = BanTerms {
        seconds: request.seconds,
        reason: request.reason.clone(),
    };
    // Nodes forward a literal ban without this field, which release 0.5.0 would refuse.
    let pattern = request.pattern.take();
    if pattern == Some(true) {
        let conditions = filters::of_pattern(&request.kind, &request.value)?;
        return add_filter(call, conditions, terms).await;
    }
    let target = BanTarget::parse(&request.kind, &request.value)
        .map_err(|error| reply::bad_request(&error.to_string()))?;
    if pattern.is_none() && request.value.contains(['*', '?']) && !call.caller.is_node {
        return Err(reply::bad_request(
            "value: contains * or ?; set `pattern` to true to ban all that match it, or to false to ban exactly this name",
        ));
    }
    check_reason(&terms)?;
    // Without the parameter, a ban replaces an earlier one, as in release 0.5.0.
    if call.flag(CONFIRM.name) == Some(false) {
        let question = question(call, &target).await?;
        if question.replaces.is_some() {
            return Err(reply::with_json(
                StatusCode::PRECONDITION_REQUIRED,
                &question,
            ));
        }
    }
    let forwarded = NodeRequest::on_behalf_of(&call.caller, ADD.request().body(&request));
    set(call, target, terms, &forwarded).await
}

pub async fn add_matching(call: &Call, terms: BanTerms) -> Answer<BanSet> {
    add_filter(call, selection::filter_of(call)?, terms).await
}

/// Bans the clients that match `conditions`, or asks for a confirmation with their number.
async fn add_filter(call: &Call, conditions: ClientFilter, terms: BanTerms) -> Answer<BanSet> {
    check_reason(&terms)?;
    let target = filters::target_for(call, conditions.clone())?;
    // The node that has received the request has made these checks.
    if !call.caller.is_node {
        labels::check(&call.admin, &conditions)?;
        selection::check_for_action(call, &conditions)?;
        filters::check_tenant_prefix(call, &conditions)?;
        if call.flag(CONFIRM.name) != Some(true) {
            let mut question = question(call, &target).await?;
            let preview = selection::preview(call, &conditions).await;
            question.error = preview.error;
            question.matched = Some(preview.matched);
            question.connected = Some(preview.connected);
            question.missing = Some(preview.missing);
            question.warnings = preview.warnings;
            return Err(reply::with_json(
                StatusCode::PRECONDITION_REQUIRED,
                &question,
            ));
        }
    }
    let request = ADD_MATCHING.request().with_all(conditions.parameters());
    let forwarded = NodeRequest::on_behalf_of(&call.caller, request.body(&terms));
    set(call, target, terms, &forwarded).await
}

/// Returns the question before a ban of `target`, with the ban that it would replace.
async fn question(call: &Call, target: &BanTarget) -> Answer<BanQuestion> {
    check_change(call, target).await?;
    let clock = call.admin.router.read_clock();
    let mut replaces = None;
    let bans = call.admin.admissions.bans();
    bans.for_each_active(clock.wall, |banned, ban| {
        if banned == target {
            replaces = Some(describe(target, ban, clock));
        }
    });
    Ok(BanQuestion {
        error: "the target is already banned: replace the ban with confirm=true".into(),
        code: Some(ErrorCode::ConfirmationRequired),
        replaces,
        ..BanQuestion::default()
    })
}

/// Sets a ban on all nodes. They get the request `forwarded` if the catalog cannot be changed.
async fn set(
    call: &Call,
    target: BanTarget,
    terms: BanTerms,
    forwarded: &NodeRequest,
) -> Answer<BanSet> {
    check_change(call, &target).await?;
    let admin = &call.admin;
    let clock = admin.router.read_clock();
    let author = call.caller.name.as_deref().unwrap_or("admin");
    let ban = Ban {
        until: terms
            .seconds
            .map(|seconds| clock.wall + Duration::from_secs(seconds.into())),
        reason: terms
            .reason
            .unwrap_or_else(|| "banned by an operator".into()),
        operator: Some(shorten_author(author).into()),
        tenant: call.caller.tenant.clone(),
        updated_at: clock.wall,
        version: admin.bans.next_version(&target),
    };
    let record = describe(&target, &ban, clock);
    let running = admin.config.running();
    let kept = KeptLabels::new(admin, &running.current.config.presence);
    let mut warnings = Vec::from_iter(filters::warning(admin, &kept, &target));
    // The warning names the users of other tenants.
    if let (BanTarget::User(user), None) = (&target, &call.caller.tenant) {
        warnings.extend(admin.short_name_warning(user));
    }
    let added = admin.bans.add(target.clone(), ban);
    added.map_err(|limit| reply::conflict(&limit.to_string()))?;
    disconnect(admin, &HashSet::from([target])).await;
    let missing = if store(call, &mut warnings).await {
        wait_for_other_nodes(admin, admin.catalog.current().version).await
    } else {
        forward(call, forwarded).await.1
    };
    Ok(BanSet {
        ban: record,
        missing,
        warnings: (!warnings.is_empty()).then_some(warnings),
    })
}

fn check_reason(terms: &BanTerms) -> Answer<()> {
    let reason = terms.reason.as_deref().unwrap_or_default();
    check_length("reason", reason, MAX_REASON_CHARACTERS)
}

fn check_length(field: &str, text: &str, max_characters: usize) -> Answer<()> {
    if text.chars().count() > max_characters {
        let what = format!("{field}: must have at most {max_characters} characters");
        return Err(reply::bad_request(&what));
    }
    Ok(())
}

pub async fn lift(call: &Call) -> Answer<BanLifted> {
    let kind = call.text("kind").unwrap_or_default();
    let value = call.text("value").unwrap_or_default();
    let conditions = filters::of_pattern(kind, value);
    let as_pattern = conditions.and_then(|conditions| filters::target_for(call, conditions));
    let no_such_ban = || reply::not_found("no such ban");
    if call.flag(PATTERN.name) == Some(true) {
        return lift_target(call, &as_pattern.map_err(|_| no_such_ban())?).await;
    }
    let target = match BanTarget::parse(kind, value).map_err(|_| no_such_ban())? {
        // A tenant's caller can leave out its tenant.
        BanTarget::Filter(filter) if filter.tenant().is_none() => {
            filters::target_for(call, filter.conditions().clone())?
        }
        other => other,
    };
    let lifted = lift_target(call, &target).await;
    let now = call.admin.router.now().wall;
    let bans = call.admin.admissions.bans();
    if lifted
        .as_ref()
        .is_err_and(|it| [StatusCode::NOT_FOUND, StatusCode::BAD_GATEWAY].contains(&it.status()))
        && as_pattern.is_ok_and(|target| bans.active_ban_reason(|| target, now).is_some())
    {
        let what = "no such ban, but one of this pattern: lift it with pattern=true, or --pattern";
        return Err(reply::not_found(what));
    }
    lifted
}

pub async fn lift_matching(call: &Call) -> Answer<BanLifted> {
    let target = filters::target_for(call, selection::filter_of(call)?)?;
    lift_target(call, &target).await
}

async fn lift_target(call: &Call, target: &BanTarget) -> Answer<BanLifted> {
    check_change(call, target).await?;
    let admin = &call.admin;
    let expected: Option<u64> = call.number(IF_VERSION.name);
    if let Some(expected) = expected
        && let Some(ban) = admin.admissions.bans().manual(target)
        && !ban.is_expired(admin.router.now().wall)
        && ban.version != expected
    {
        let what = "someone else has replaced this ban: check the new one and start again";
        return Err(reply::conflict(what));
    }
    let mut warnings = Vec::new();
    let only_automatic = call.flag(AUTOMATIC.name) == Some(true);
    let is_manual = admin.admissions.bans().manual(target).is_some();
    let is_spared = only_automatic && is_manual;
    let was_banned = !is_spared && admin.bans.lift(target);
    let is_stored = was_banned && store(call, &mut warnings).await;
    if is_stored {
        wait_for_other_nodes(admin, admin.catalog.current().version).await;
    }
    // Every node gets the request, because each has its own automatic bans. After a stored change, a manual ban on
    // another node is a newer one.
    let spares_manual = only_automatic || is_manual && is_stored;
    let request = LIFT
        .at(target.kind())
        .at(target)
        .with_flag(AUTOMATIC.name, spares_manual);
    let request = NodeRequest::on_behalf_of(&call.caller, request);
    let (was_banned_elsewhere, missing) = forward(call, &request).await;
    if was_banned || was_banned_elsewhere {
        let warnings = (!warnings.is_empty()).then_some(warnings);
        Ok(BanLifted { missing, warnings })
    } else if missing.is_empty() {
        Err(reply::not_found("no such ban"))
    } else {
        let what = format!(
            "no such ban on the nodes that responded; missing: {}",
            missing.join(", ")
        );
        Err(reply::error(ErrorCode::NoAnswer, &what))
    }
}

/// Refuses a target outside the caller's tenant.
fn check_target(call: &Call, users: &OwnUsers, target: &BanTarget) -> Answer<()> {
    match (target, &call.caller.tenant) {
        (_, None) => Ok(()),
        (BanTarget::Client(id), _) => tenant_scope::check_name(&call.caller, id),
        (BanTarget::User(name), _) => users.check(name),
        (BanTarget::Filter(filter), Some(own)) if filter.tenant() == Some(own.as_str()) => Ok(()),
        (_, Some(own)) => Err(tenant_scope::refusal(
            own,
            "its bans have the kind client or user, or a filter for its own clients",
        )),
    }
}

/// Checks that a tenant's caller may set or lift the ban of `target` now.
async fn check_change(call: &Call, target: &BanTarget) -> Answer<()> {
    let Some(own) = &call.caller.tenant else {
        return Ok(());
    };
    check_target(call, &OwnUsers::of(call), target)?;
    // Without the current catalog, this node may not know that the operator has banned the target.
    if call.admin.catalog.check_available().is_err() {
        let what = "bans of tenants need a majority of the cluster; nothing was changed";
        return Err(reply::error(ErrorCode::Unavailable, what));
    }
    if is_foreign(call, target) {
        return Err(tenant_scope::refusal(
            own,
            "only the broker's operator may change this ban",
        ));
    }
    Ok(())
}

/// Returns whether someone outside the caller's tenant has banned `target`.
fn is_foreign(call: &Call, target: &BanTarget) -> bool {
    let own = &call.caller.tenant;
    let known = call.admin.admissions.bans().manual(target);
    let now = call.admin.router.now().wall;
    let catalog = call.admin.catalog.current();
    known.is_some_and(|ban| !ban.is_expired(now) && ban.tenant != *own)
        || catalog.ban(target).is_some_and(|ban| ban.tenant != *own)
}

/// Makes a change of the ban table durable. Returns whether it is in the catalog.
async fn store(call: &Call, warnings: &mut Vec<String>) -> bool {
    let admin = &call.admin;
    // Another node only forwards changes that it could not store in the catalog.
    if !call.caller.is_node {
        let bans = admin.bans.clone();
        // Use a separate task, because the timeout must not interrupt a commit.
        let commit = spawn_local(async move { bans.commit().await });
        let cause = match timeout(COMMIT_TIMEOUT, commit).await {
            Ok(Ok(Ok(()))) => return true,
            Ok(Ok(Err(CommitError::Unavailable(cause) | CommitError::Storage(cause)))) => cause,
            _ => "the disk or a majority of the cluster has not confirmed it in time".into(),
        };
        warnings.push(format!("The change applies on the reachable nodes, which store it as soon as possible: {cause}."));
    }
    warnings.extend(fallback::save_on_this_node(admin).await.err());
    false
}

/// Repeats a caller's request on the other nodes. Returns whether it has changed any of them, and those that missed it.
async fn forward(call: &Call, request: &NodeRequest) -> (bool, Vec<String>) {
    if call.caller.is_node {
        return (false, Vec::new());
    }
    let (replies, mut missing) = request.send_to_all(&call.admin.cluster).await;
    let mut has_changed = false;
    for reply in replies {
        if reply.status.is_success() {
            has_changed = true;
        } else if reply.status != StatusCode::NOT_FOUND {
            missing.push(reply.node);
        }
    }
    (has_changed, missing)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::peers::replies::NodeReply;

    #[test]
    fn bans_of_all_nodes_are_sorted_by_end_kind_and_value() {
        let reply = |bans: &[(&str, &str, Option<u64>)]| {
            let bans = bans
                .iter()
                .map(|&(kind, value, until_at)| dunlin_api::bans::Ban {
                    kind: kind.into(),
                    value: value.into(),
                    until_at,
                    ..Default::default()
                });
            NodeReply {
                node: "node".into(),
                status: StatusCode::OK,
                value: json!({ "bans": bans.collect::<Vec<_>>(), "missing": [] }),
            }
        };
        let replies = vec![
            reply(&[
                ("user", "a", None),
                ("client", "c", None),
                ("user", "y", Some(9)),
            ]),
            reply(&[
                ("client", "c", None),
                ("client", "b", None),
                ("user", "z", Some(5)),
            ]),
        ];
        let Ok(merged) = merge_bans(NodeReplies {
            replies,
            missing: Vec::new(),
            limit: 100,
        }) else {
            panic!("the lists can be merged");
        };
        let values: Vec<_> = merged.bans.iter().map(|ban| &*ban.value).collect();
        assert_eq!(values, ["z", "y", "b", "c", "a"]);
    }
}
