//! `tokens`: lists, creates and revokes the managed tokens of the API.

use std::cell::Cell;
use std::time::SystemTime;

use dunlin_api::ErrorCode;
use dunlin_api::tokens::{
    ApiToken, ApiTokenCreated, ApiTokenDeleted, ApiTokens, IF_CREATED_AT, MAX_NAME_BYTES,
    NewApiToken, ROLES,
};
use dunlin_audit::notes;
use dunlin_catalog::tokens::{AddTokenError, TokenRecord};
use dunlin_catalog::{Catalog, shorten_author};
use dunlin_config::schema::scalar::Scalar;
use dunlin_config::{AdminRole, AdminToken, Sha256Digest};
use dunlin_text::timestamps::format_utc;
use dunlin_text::timestamps::unix_millis;
use sha2::{Digest, Sha256};

use crate::access::change::{commit_failure, wait_for_other_nodes};
use crate::access::rules::typing_advice;
use crate::call::Call;
use crate::http::reply::{self, Answer, Reply};
use crate::oidc::secrets::random;
use crate::tenant_scope;

/// Start of each managed token, by which people and secret scanners can recognize it.
const PREFIX: &str = "dunlin_";
const NO_DATA_DIR: &str = "managed tokens are stored in data_dir, which this broker does not use because of store = \"memory\"";

pub async fn list(call: &Call) -> Answer<ApiTokens> {
    let own = &call.caller.tenant;
    let accepted = call.admin.tokens.accepted();
    let mut tokens = Vec::from_iter(accepted.admin_tokens().iter().map(describe));
    for (name, record) in call.admin.catalog.current().tokens() {
        let token = record.to_admin_token(&name);
        // Tenants don't learn the names of the operator's people and tokens.
        let created_by = if own.is_some() && !record.is_by_tenant {
            Some("operator".into())
        } else {
            record.created_by
        };
        tokens.push(ApiToken {
            name,
            role: record.role,
            tenant: record.tenant,
            topics: token.and_then(|it| it.full_topics()).unwrap_or_default(),
            expires_at: record.expires_at,
            managed: true,
            created_at: Some(record.created_at),
            created_by,
            ..ApiToken::default()
        });
    }
    tokens.retain(|token| own.is_none() || token.tenant == *own);
    tokens.sort_by(|one, other| one.name.cmp(&other.name));
    let now = unix_millis(SystemTime::now());
    for token in &mut tokens {
        token.expired = token.expires_at.is_some_and(|end| end <= now);
    }
    let cannot_create = (!call.admin.catalog.is_writable()).then(|| NO_DATA_DIR.into());
    Ok(ApiTokens {
        tokens,
        cannot_create,
    })
}

pub async fn create(call: &Call, request: NewApiToken) -> Answer<ApiTokenCreated> {
    let now = unix_millis(SystemTime::now());
    let expires_at = expiry(call, request.expires_at, now)?;
    let wanted = parse(call, request)?;
    if !call.admin.catalog.supports_version_7() {
        return Err(needs_update());
    }
    let secret = random().map_err(|error| reply::error(ErrorCode::Internal, &error.to_string()))?;
    let token = format!("{PREFIX}{secret}");
    let creator = call.caller.name.as_deref();
    let record = TokenRecord {
        sha256: Sha256Digest(Sha256::digest(&token).into()).to_string(),
        role: wanted.role.as_str().into(),
        tenant: wanted.tenant,
        topics: wanted.topics,
        expires_at,
        created_at: now,
        created_by: creator.map(|name| shorten_author(name).into()),
        is_by_tenant: call.caller.tenant.is_some(),
    };
    let add = |next: &mut Catalog| {
        let added = next.add_token(&wanted.name, &record);
        added.map_err(|error| match error {
            AddTokenError::TooLarge => reply::bad_request(&error.to_string()),
            AddTokenError::Exists | AddTokenError::Limit(..) => reply::conflict(&error.to_string()),
        })
    };
    let missing = change(call, add).await?;
    log(call, "create token", &wanted.name);
    let warnings = Vec::from_iter(
        record
            .topics
            .iter()
            .filter_map(|topic| typing_advice(topic)),
    );
    Ok(ApiTokenCreated {
        name: wanted.name,
        token,
        expires_at,
        missing,
        warnings: (!warnings.is_empty()).then_some(warnings),
    })
}

pub async fn delete(call: &Call) -> Answer<ApiTokenDeleted> {
    let given = call.text("name").unwrap_or_default();
    // The names of a tenant's tokens end with the tenant, so this can't be the name of another token.
    let name = match &call.caller.tenant {
        Some(own) if !given.ends_with(&format!("@{own}")) => format!("{given}@{own}"),
        _ => given.to_owned(),
    };
    let expected: Option<u64> = call.number(IF_CREATED_AT.name);
    let remove = |next: &mut Catalog| {
        if let Some(expected) = expected
            && let Some(token) = next.tokens().remove(&name)
            && token.created_at != expected
        {
            return Err(reply::conflict(&format!(
                "someone else has replaced the token {name:?} at {} UTC: check the new one and start again",
                format_utc(token.created_at)
            )));
        }
        if next.remove_token(&name) {
            return Ok(());
        }
        Err(reply::not_found(&format!(
            "no managed token is named {name:?}: see `dunlin tokens list`; to revoke a token of the settings, remove it from `admin.tokens`"
        )))
    };
    let missing = change(call, remove).await?;
    log(call, "delete token", &name);
    Ok(ApiTokenDeleted { missing })
}

/// Revokes the managed tokens of a tenant, so that they don't apply to the next tenant of its name.
pub async fn delete_of_tenant(call: &Call, tenant: &str) -> Answer<()> {
    let is_own = |token: &TokenRecord| token.tenant.as_deref() == Some(tenant);
    if !call.admin.catalog.current().tokens().values().any(is_own) {
        return Ok(());
    }
    let removed = Cell::default();
    let remove = |next: &mut Catalog| {
        removed.set(next.remove_tokens(is_own));
        Ok(())
    };
    change(call, remove).await?;
    for name in removed.take() {
        notes::add(format!("delete token {name}"));
        log(call, "delete token", &name);
    }
    Ok(())
}

/// Returns the response for a token that a node of release 0.5.0 would not know.
pub fn needs_update() -> Reply {
    let what = "older nodes in the cluster would not understand this token: update all nodes first";
    reply::error(ErrorCode::Unavailable, what)
}

/// Checks a request, apart from its expiry. Returns the token with its full name.
fn parse(call: &Call, request: NewApiToken) -> Answer<AdminToken> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let mut name = request.name;
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric())
        || name.len() > MAX_NAME_BYTES
        || !name.bytes().all(is_allowed)
    {
        return Err(reply::bad_request(&format!(
            "name: must have up to {MAX_NAME_BYTES} letters, digits, `.`, `_` and `-`, and start with a letter or digit"
        )));
    }
    let role = AdminRole::from_text(&request.role)
        .ok_or_else(|| reply::bad_request(&format!("role: must be one of {}", ROLES.join(", "))))?;
    debug_assert!(call.caller.role.includes(role), "only admins create tokens");
    let tenant = request.tenant.or_else(|| call.caller.tenant.clone());
    if let Some(own) = &call.caller.tenant
        && tenant.as_ref() != Some(own)
    {
        let why = "it can only create tokens for this tenant";
        return Err(tenant_scope::refusal(own, why));
    }
    if let Some(tenant) = &tenant {
        name = format!("{name}@{tenant}");
    }
    let token = AdminToken {
        name,
        role,
        tenant,
        topics: request.topics,
        ..AdminToken::default()
    };
    token
        .check_topics()
        .map_err(|problem| reply::bad_request(&format!("topics: {problem}")))?;
    let accepted = call.admin.tokens.accepted();
    accepted
        .check_tenant(&token.name, token.tenant.as_deref())
        .map_err(|error| reply::conflict(&error.to_string()))?;
    // The audit trail must tell the tokens apart.
    let mut configured = accepted.admin_tokens().iter();
    if configured.any(|other| other.name == token.name) {
        return Err(reply::conflict(&AddTokenError::Exists.to_string()));
    }
    Ok(token)
}

/// Returns the end of a new token, which can't outlive the token that creates it.
fn expiry(call: &Call, wanted: Option<u64>, now: u64) -> Answer<Option<u64>> {
    if wanted.is_some_and(|end| end <= now) {
        let what = "expires_at: must be in the future, in milliseconds since 1970";
        return Err(reply::bad_request(what));
    }
    let own = call.admin.tokens.end_of_access(&call.caller)?;
    match wanted.zip(own) {
        Some((wanted, own)) if wanted > own => {
            let what = format!(
                "the new token can't outlive the caller's, which expires at {} UTC",
                format_utc(own)
            );
            Err(reply::error(ErrorCode::Forbidden, &what))
        }
        _ => Ok(wanted.or(own)),
    }
}

/// Applies `edit` on all nodes. Returns the nodes that have not confirmed the change.
async fn change(call: &Call, edit: impl Fn(&mut Catalog) -> Answer<()>) -> Answer<Vec<String>> {
    let admin = &call.admin;
    if !admin.catalog.is_writable() {
        return Err(reply::error(ErrorCode::Forbidden, NO_DATA_DIR));
    }
    admin.catalog.check_available().map_err(commit_failure)?;
    let prepare = |base: &Catalog| {
        // A token that has been revoked meanwhile must not leave a successor.
        admin.tokens.check(&call.caller)?;
        let mut next = base.next();
        edit(&mut next).map(|()| next)
    };
    let (base, outcome) = admin.catalog.change(None, prepare).await?;
    outcome.map_err(commit_failure)?;
    Ok(wait_for_other_nodes(admin, base.version + 1).await)
}

fn describe(token: &AdminToken) -> ApiToken {
    ApiToken {
        name: token.name.clone(),
        role: token.role.as_str().into(),
        tenant: token.tenant.clone(),
        topics: token.full_topics().unwrap_or_default(),
        expires_at: token.expires_at.map(|end| end.0),
        ..ApiToken::default()
    }
}

fn log(call: &Call, change: &str, name: &str) {
    tracing::info!(
        target: "audit",
        caller = call.caller.name,
        address = call.caller.address.map(tracing::field::display),
        change,
        name,
        "managed tokens changed"
    );
}
