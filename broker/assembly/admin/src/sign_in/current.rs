//! `me`, `sign-out` and `sign-ins`: shows and ends the current sign-ins.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::SystemTime;

use dunlin_api::sign_in::{Endpoint, Me, SignIn, SignIns, SignInsEnded, SignOut, SignedOut};
use dunlin_text::timestamps::unix_millis;

use super::store;
use crate::access::change::commit_failure;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::oidc::secrets::digest;
use crate::route::Route;

/// Describes the caller, with those of `routes` that admit it.
pub fn me(call: &Call, routes: &[Route]) -> Me {
    let mut operations = BTreeMap::new();
    for route in routes {
        if route.check_role(&call.caller).is_ok() {
            let endpoint = Endpoint {
                method: route.contract.method.into(),
                path: route.contract.path.into(),
            };
            operations.insert(route.contract.id.into(), endpoint);
        }
    }
    Me {
        name: call.caller.name.clone(),
        role: call.caller.role.as_str().into(),
        tenant: call.caller.tenant.clone(),
        can_sign_out: own_sign_in(call).is_some(),
        operations,
    }
}

pub async fn sign_out(call: &Call, request: SignOut) -> Answer<SignedOut> {
    let Some(own) = own_sign_in(call) else {
        return Err(reply::conflict(
            "this request has no token from a sign-in; to revoke an admin token, run `dunlin tokens delete`, or remove it from `admin.tokens`",
        ));
    };
    let (_, missing) = store::change(&call.admin, |all| all.0.remove(&own))
        .await
        .map_err(commit_failure)?;
    let url = match call.admin.tokens.accepted().provider() {
        Some(provider) => {
            provider
                .sign_out_url(request.redirect_url.as_deref(), request.id_token.as_deref())
                .await
        }
        None => None,
    };
    Ok(SignedOut { url, missing })
}

pub async fn list(call: &Call) -> Answer<SignIns> {
    let accepted = call.admin.tokens.accepted();
    let now = unix_millis(SystemTime::now());
    let mut sign_ins = Vec::new();
    for (digest, stored) in &call.admin.catalog.current().sign_ins().0 {
        let owner = accepted.owner_of(digest).ok();
        sign_ins.push(SignIn {
            name: stored.name.clone(),
            role: owner.map(|owner| owner.role.as_str().into()),
            tenant: owner.and_then(|owner| owner.tenant.clone()),
            at: stored.at,
            expires_at: owner
                .and_then(|owner| owner.expires_at)
                .unwrap_or(stored.expires_at),
        });
    }
    sign_ins.retain(|sign_in| sign_in.expires_at > now);
    sign_ins.sort_by_key(|sign_in| Reverse(sign_in.at));
    Ok(SignIns { sign_ins })
}

pub async fn end(call: &Call) -> Answer<SignInsEnded> {
    let name = call.text("name").unwrap_or_default();
    let sign_ins = call.admin.catalog.current().sign_ins();
    // A person may have signed in under several names.
    let named = sign_ins.0.values().filter(|sign_in| sign_in.name == name);
    let subjects: Vec<_> = named.map(|sign_in| &sign_in.subject).collect();
    if subjects.is_empty() {
        return Err(reply::not_found(&format!(
            "nobody is signed in as {name:?}: see `dunlin sign-ins list`"
        )));
    }
    let changed = store::change(&call.admin, |all| {
        let before = all.0.len();
        all.0
            .retain(|_, sign_in| !subjects.contains(&&sign_in.subject));
        before - all.0.len()
    });
    let (ended, missing) = changed.await.map_err(commit_failure)?;
    Ok(SignInsEnded { ended, missing })
}

/// Returns the key of the caller's sign-in, or `None` for other kinds of tokens.
fn own_sign_in(call: &Call) -> Option<String> {
    let key = digest(call.caller.token.as_ref()?.reveal());
    call.admin
        .catalog
        .current()
        .sign_ins()
        .0
        .contains_key(&key)
        .then_some(key)
}
