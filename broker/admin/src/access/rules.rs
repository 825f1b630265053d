//! `acl`: lists access rules, and creates and deletes managed ones.

use std::collections::BTreeMap;

use dunlin_auth::AccessPolicy;
use dunlin_config::AdminRole;
use dunlin_subsystems::managed_access::document::{Document, RuleRecord};
use dunlin_subsystems::managed_access::edit::Edit;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::change::{self, VERSION};
use super::listing::{self, Listing};
use super::status::Scope;
use crate::call::Call;
use crate::http::parameter::{Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::route::Route;

pub const ROUTES: &[Route] = &[
    Route::get("acl", "Managed rules and the rules of ACL files", |call| {
        Box::pin(Listing::respond(call, list))
    })
    .with_parameters(listing::PARAMETERS),
    Route::post("acl", "Create a managed rule", |call| {
        Box::pin(async move { create(&call).await.unwrap_or_else(|refusal| refusal) })
    })
    .with_parameters(&[VERSION, CONFIRM])
    .with_role(AdminRole::Admin),
    Route::delete("acl/{rule}", "Delete a managed rule", |call| {
        Box::pin(async move { delete(&call).await.unwrap_or_else(|refusal| refusal) })
    })
    .with_parameters(&[VERSION, CONFIRM])
    .with_role(AdminRole::Admin),
];

const CONFIRM: Parameter = Parameter::new(
    "confirm",
    ParameterType::Flag,
    "Required for the first and the last rule without an ACL file, which change the access to all other topics",
);

fn list(listing: &Listing) -> Value {
    let files = listing.policies().filter_map(AccessPolicy::acl_file);
    let files = files.filter_map(|file| Some((file.path()?.display().to_string(), file)));
    let files: BTreeMap<_, _> = files.collect();
    let configured = files.iter().flat_map(|(path, file)| {
        let rules = file.rules();
        rules.map(move |(line, rule)| (Some(path.as_str()), line, RuleRecord::from(rule)))
    });
    let managed = listing.document.rules.iter();
    let managed = managed.map(|(id, rule)| (None, *id, rule.clone()));
    let found = managed.chain(configured).filter(|(_, _, rule)| {
        listing.matches(&rule.topic) || rule.user.as_ref().is_some_and(|it| listing.matches(it))
    });
    let found = found.map(|(file, number, rule)| {
        let key = format!("{} {number:010}", file.unwrap_or_default());
        (key, (file, number, rule))
    });
    listing.page("rules", found.collect(), |(file, number, rule)| {
        let mut entry = json!(rule);
        entry["managed"] = file.is_none().into();
        entry["id"] = json!(file.is_none().then_some(number));
        entry["file"] = json!(file);
        entry["line"] = json!(file.map(|_| number));
        entry
    })
}

async fn create(call: &Call) -> Result<Reply, Reply> {
    let rule: RuleRecord = call.json()?;
    let (user, edit) = (rule.user.clone(), Edit::CreateRule(rule));
    let scope = Scope::of(&call.admin);
    change::base(call, scope.rule_obstacle()).await?;
    let check = |base: &Document| require_confirmation(call, scope.first_rule_effect(base));
    let (base, mut answer) = change::commit(call, &edit, check).await?;
    answer["id"] = (base.head.last_rule + 1).into();
    let unknown = user.filter(|user| !base.users.contains_key(user) && scope.lacks_user(user));
    let warning = unknown.map(|user| {
        format!(
            "No such user: {user:?}. The rule has no effect until a client logs in with this name."
        )
    });
    change::warn(&mut answer, warning);
    Ok(reply::json(&answer))
}

async fn delete(call: &Call) -> Result<Reply, Reply> {
    let scope = Scope::of(&call.admin);
    change::base(call, scope.obstacle()).await?;
    let id = call.text("rule").and_then(|id| id.parse().ok());
    let edit = Edit::DeleteRule(id.unwrap_or_default());
    let check = |base: &Document| require_confirmation(call, scope.last_rule_effect(base));
    Ok(reply::json(&change::commit(call, &edit, check).await?.1))
}

fn require_confirmation(call: &Call, effect: Option<String>) -> Result<(), Reply> {
    match effect.filter(|_| call.flag(CONFIRM.name) != Some(true)) {
        Some(effect) => {
            let what =
                format!("{effect} To continue, add confirm=true, or --yes on the command line.");
            Err(reply::error(StatusCode::PRECONDITION_REQUIRED, &what))
        }
        None => Ok(()),
    }
}
