//! `/sign-in`: the steps of a sign-in, which need no token.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Instant, SystemTime};

use dunlin_api::ErrorCode;
use dunlin_audit::entry::{self, SIGN_IN};
use dunlin_catalog::CommitError;
use dunlin_catalog::sign_ins::SignIn;
use dunlin_config::Secret;
use dunlin_text::timestamps::unix_millis;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::task::spawn_local;

use super::store;
use crate::context::Admin;
use crate::http::credentials::CredentialError;
use crate::http::guard::{self, Refusal};
use crate::http::reply::{self, Answer, Reply};
use crate::http::request_body::{BodyLimits, parse_json};
use crate::oidc::attempt::{Attempt, Callback};
use crate::oidc::error::OidcError;
use crate::oidc::person::Person;
use crate::oidc::provider::Provider;
use crate::oidc::secrets::{digest, random};

pub const PATH: &str = "/sign-in";
/// Name of the last step in the audit trail.
const FINISH: &str = "POST /sign-in/finish";

const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: 16 << 10,
    ..BodyLimits::SMALL
};

#[derive(Deserialize)]
struct Link {
    secret: String,
}

#[derive(Deserialize)]
struct Start {
    redirect_url: String,
}

#[derive(Deserialize)]
struct Finish {
    redirect_url: String,
    secret: String,
    #[serde(flatten)]
    callback: Callback,
}

/// Handles a request whose path is [`PATH`] followed by `step`.
pub async fn handle(
    admin: &Rc<Admin>,
    step: &str,
    request: Request<Incoming>,
    address: SocketAddr,
) -> Reply {
    let provider = admin.tokens.accepted().provider().cloned();
    let answer = match (request.method(), step, provider) {
        (&Method::GET | &Method::HEAD, "", provider) => {
            Ok(json!({ "enabled": provider.is_some() }))
        }
        (&Method::POST, "/link", _) => redeem_link(admin, request, address).await,
        (_, _, None) => Err(reply::not_found(
            "sign-in is off: set `admin.oidc`, or use an admin token",
        )),
        (&Method::POST, "/start", Some(provider)) => start(admin, &provider, request).await,
        (&Method::POST, "/finish", Some(provider)) => {
            finish(admin, &provider, request, address).await
        }
        _ => Err(reply::not_found("not found; try POST /sign-in/start")),
    };
    answer.map_or_else(|error| error, |body| reply::json(&body))
}

/// Exchanges the secret of the link that the start has printed for an admin token.
async fn redeem_link(
    admin: &Admin,
    request: Request<Incoming>,
    address: SocketAddr,
) -> Answer<Value> {
    const REQUEST: &str = "POST /sign-in/link";
    let Link { secret } = parse(request).await?;
    let Some(token) = admin.tokens.redeem_link(&secret, Instant::now()) else {
        let code = ErrorCode::TokenRejected;
        let what = "the link was already used or has expired";
        admin
            .audit
            .record_unauthenticated(Some(address), REQUEST, reply::status_of(code), what);
        return Err(reply::error(code, what));
    };
    let caller = entry::Caller {
        name: Some(&token.name),
        role: token.role,
        tenant: None,
        address: Some(address),
    };
    let signed_in = entry::new(SIGN_IN, Some(caller), REQUEST, StatusCode::OK, "");
    admin.audit.record(signed_in);
    Ok(json!({ "token": token.secret().as_ref().map(Secret::reveal) }))
}

async fn start(admin: &Admin, provider: &Provider, request: Request<Incoming>) -> Answer<Value> {
    let Start { redirect_url } = parse(request).await?;
    // Fail before the person enters a password in vain.
    store::check(admin).map_err(storage_failure)?;
    let secret = random().map_err(internal_error)?;
    let attempt = Attempt {
        provider,
        secret: &secret,
        redirect_url: &redirect_url,
    };
    let url = attempt
        .start()
        .await
        .map_err(|error| Refusal::Credential(error.into()).reply())?;
    Ok(json!({ "url": url, "secret": secret }))
}

async fn finish(
    admin: &Rc<Admin>,
    provider: &Provider,
    request: Request<Incoming>,
    address: SocketAddr,
) -> Answer<Value> {
    let refuse = |error: CredentialError| {
        let refusal = Refusal::Credential(error);
        admin.audit.record_unauthenticated(
            Some(address),
            FINISH,
            refusal.status(),
            &refusal.to_string(),
        );
        refusal.reply()
    };
    let body: Finish = parse(request).await?;
    let attempt = Attempt {
        provider,
        secret: &body.secret,
        redirect_url: &body.redirect_url,
    };
    let (person, id_token) = attempt
        .finish(&body.callback)
        .await
        .map_err(|error| refuse(error.into()))?;
    admin
        .tokens
        .accepted()
        .check_tenant(&person.name, person.role.tenant.as_deref())
        .map_err(refuse)?;

    let config = provider.config();
    // A separate task completes the change even if the browser disconnects.
    let stored = spawn_local(store_sign_in(
        admin.clone(),
        person,
        config.session_lifetime.as_secs() * 1000,
        address,
    ));
    let token = stored.await.map_err(internal_error)??;
    // The ID token goes into the URL for the sign-out, so it must not be a token for the API too.
    let is_harmless = match &config.api_audience {
        Some(audience) => matches!(
            provider.fetch_keys_and_verify(&id_token, audience).await,
            Err(OidcError::Invalid(_))
        ),
        None => true,
    };
    Ok(json!({ "token": token, "id_token": is_harmless.then_some(id_token) }))
}

/// Stores a sign-in, and returns its token.
async fn store_sign_in(
    admin: Rc<Admin>,
    person: Person,
    lifetime_ms: u64,
    address: SocketAddr,
) -> Answer<String> {
    // The prefix keeps command lines from taking the token for an option.
    let token = format!("dunlin-{}", random().map_err(internal_error)?);
    let at = unix_millis(SystemTime::now());
    let sign_in = SignIn {
        name: person.name.clone(),
        subject: digest(&person.subject),
        claims: person.claims,
        at,
        expires_at: at + lifetime_ms,
    };
    let stored = store::change(&admin, |all| all.add(digest(&token), sign_in.clone())).await;
    let (evicted, _) = stored.map_err(storage_failure)?;
    if let Some(evicted) = evicted {
        tracing::warn!(
            name = evicted.name,
            "too many sign-ins, ending an old one; lower admin.oidc.session_lifetime"
        );
    }
    let caller = entry::Caller {
        name: Some(&person.name),
        role: person.role.role,
        tenant: person.role.tenant.as_deref(),
        address: Some(address),
    };
    let details = format!(
        "subject {:?}, {} {:?}",
        person.subject, person.role.claim, person.role.value
    );
    let signed_in = entry::new(SIGN_IN, Some(caller), FINISH, StatusCode::OK, &details);
    admin.audit.record(signed_in);
    Ok(token)
}

async fn parse<B: DeserializeOwned>(request: Request<Incoming>) -> Answer<B> {
    guard::check_origin(request.method(), request.headers()).map_err(Refusal::reply)?;
    let body = BODY_LIMITS.read(request.into_body()).await?;
    parse_json(&body)
}

fn storage_failure(error: CommitError) -> Reply {
    reply::error(
        ErrorCode::Unavailable,
        &format!("cannot store a sign-in now, use an admin token: {error}"),
    )
}

fn internal_error(error: impl ToString) -> Reply {
    reply::error(ErrorCode::Internal, &error.to_string())
}
