//! Authenticates API requests, and rejects changes that come from a page of another origin.

use std::net::SocketAddr;
use std::sync::Arc;

use dunlin_api::ErrorCode;
use dunlin_api::operation::Role;
use dunlin_config::{AdminRole, Secret};
use dunlin_net::{is_forwarding_header, is_ip_or_localhost, is_same_origin};
use dunlin_topic::TopicFilter;
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN,
    TRANSFER_ENCODING, WWW_AUTHENTICATE,
};
use hyper::{Method, StatusCode};

use super::credentials::{CredentialError, Credentials};
use super::reply::{self, Answer, Reply};
use crate::oidc::error::OidcError;

/// Sender of an API request, with the role that defines its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Name of the person or token; `None` if a node asks for itself.
    pub name: Option<String>,
    /// Token that the caller has sent to this node, so that it can be checked again while the request lasts.
    pub token: Option<Secret>,
    pub role: AdminRole,
    /// Tenant to which the caller is limited.
    pub tenant: Option<String>,
    /// Topic filters to which the roles `publish` and `users` are limited, with the prefix of the tenant. `None` for
    /// all other roles.
    pub topics: Option<Arc<[String]>>,
    /// Network address that the API request came from.
    pub address: Option<SocketAddr>,
    /// Whether the request comes from another node of the cluster. This node then answers only for itself.
    pub is_node: bool,
}

impl Caller {
    /// Refuses a topic or filter, with the prefix of its tenant, unless one of the caller's `topics` covers it.
    pub fn check_topics(&self, filter_or_topic: &str) -> Answer<()> {
        let Some(topics) = &self.topics else {
            return Ok(());
        };
        let mut allowed = topics.iter().flat_map(|filter| TopicFilter::new(filter));
        let wanted = TopicFilter::new(filter_or_topic);
        if wanted.is_ok_and(|wanted| allowed.any(|filter| filter.covers(wanted))) {
            return Ok(());
        }
        let what = format!("{filter_or_topic:?} is outside the topics of this token, {topics:?}");
        Err(reply::error(ErrorCode::Forbidden, &what))
    }

    /// Returns whether the caller is limited to a tenant, or has a scoped role.
    pub fn is_limited(&self) -> bool {
        self.tenant.is_some() || self.role.is_scoped()
    }

    /// Returns whether the caller may read `/metrics`.
    pub fn may_read_metrics(&self) -> bool {
        !self.is_limited()
    }

    pub fn for_audit(&self) -> dunlin_audit::entry::Caller<'_> {
        dunlin_audit::entry::Caller {
            name: self.name.as_deref(),
            role: self.role,
            tenant: self.tenant.as_deref(),
            address: self.address,
        }
    }
}

/// Reason for rejecting a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The token is of a known kind, but is not accepted.
    #[error("{0}")]
    Credential(CredentialError),
    /// The request has no valid token.
    #[error("the token is missing or unknown")]
    Token,
    /// The request comes from a page of another origin.
    #[error("cross-origin requests are not allowed")]
    Origin,
    /// The POST request has a body whose content type is not `application/json`, so an HTML form may have sent it.
    #[error("Content-Type must be application/json")]
    ContentType,
}

impl Refusal {
    pub fn status(&self) -> StatusCode {
        reply::status_of(self.code())
    }

    fn code(&self) -> ErrorCode {
        match self {
            Refusal::Credential(CredentialError::Oidc(OidcError::Unavailable(_))) => {
                ErrorCode::Unavailable
            }
            Refusal::Credential(CredentialError::Oidc(OidcError::NoRole { .. }))
            | Refusal::Origin => ErrorCode::Forbidden,
            Refusal::Credential(_) => ErrorCode::TokenRejected,
            Refusal::Token => ErrorCode::TokenRequired,
            Refusal::ContentType => ErrorCode::UnsupportedMediaType,
        }
    }

    /// Returns the HTTP error response for a rejected request.
    pub fn reply(self) -> Reply {
        let what = match &self {
            Refusal::Token => "an admin token is required (Authorization: Bearer TOKEN); `dunlin dashboard` on this \
                 broker's machine prints a login link. A token that was sent may have been revoked or replaced, or \
                 is the one that another node has created for itself; for one that works on all, run `dunlin tokens \
                 add`, or set the same admin.token on each".into(),
            other => other.to_string(),
        };
        let mut reply = reply::error(self.code(), &what);
        if reply.status() == StatusCode::UNAUTHORIZED {
            reply
                .headers_mut()
                .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        reply
    }
}

/// Returns the role of tokens that matches the role in a declaration.
pub fn admin_role(role: Role) -> AdminRole {
    match role {
        Role::Metrics => AdminRole::Metrics,
        Role::Read => AdminRole::Read,
        Role::Operate => AdminRole::Operate,
        Role::Admin => AdminRole::Admin,
    }
}

/// Authenticates a request. The caller's role is checked later, against the route.
///
/// # Errors
/// The reason for rejecting the request.
pub fn check(
    method: &Method,
    headers: &HeaderMap,
    credentials: &Credentials,
) -> Result<Caller, Refusal> {
    let token = bearer_token(headers).ok_or(Refusal::Token)?;
    let owner = credentials.identify(token).map_err(|error| match error {
        CredentialError::Unknown => Refusal::Token,
        error => Refusal::Credential(error),
    })?;
    check_origin(method, headers)?;
    Ok(Caller {
        name: Some(owner.name),
        token: Some(Secret::new(token)),
        role: owner.role,
        tenant: owner.tenant,
        topics: owner.topics,
        address: None,
        is_node: false,
    })
}

/// Checks that a request which changes something doesn't come from a page of another origin.
///
/// # Errors
/// The reason for rejecting the request.
pub fn check_origin(method: &Method, headers: &HeaderMap) -> Result<(), Refusal> {
    if method == Method::GET || method == Method::HEAD {
        return Ok(());
    }
    if is_cross_origin(headers) {
        return Err(Refusal::Origin);
    }
    let json = |kind: &str| kind.split(';').next().map(str::trim) == Some("application/json");
    // A POST request without a body needs no content type. A web page can't send such a request with an HTML form,
    // because forms always send a content type.
    let is_empty = !headers.contains_key(CONTENT_TYPE)
        && !headers.contains_key(TRANSFER_ENCODING)
        && text(headers, CONTENT_LENGTH).is_none_or(|length| length == "0");
    if method == Method::POST && !is_empty && !text(headers, CONTENT_TYPE).is_some_and(json) {
        return Err(Refusal::ContentType);
    }
    Ok(())
}

/// Returns whether a request to a loopback address has its source on this machine. The client of a proxy may be anywhere, and
/// a web page can reach the address through a host name that resolves to 127.0.0.1 (DNS rebinding).
pub fn is_local(headers: &HeaderMap) -> bool {
    let mut names = headers.keys();
    let is_forwarded = names.any(|name| is_forwarding_header(name.as_str()));
    !is_forwarded && is_ip_or_localhost(text(headers, HOST).unwrap_or_default())
}

/// Returns whether a web page of another origin sent the request.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let host = text(headers, HOST).unwrap_or_default();
    let is_own = |origin| is_same_origin(origin, host);
    headers.contains_key(ORIGIN) && !text(headers, ORIGIN).is_some_and(is_own)
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Returns the token in the Authorization header.
pub fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?;
    let (scheme, token) = str::from_utf8(value.as_bytes()).ok()?.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("Bearer")
        .then_some(token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dunlin_config::AdminToken;

    const OWN: (&str, &str) = ("host", "127.0.0.1:9883");
    const JSON: (&str, &str) = ("content-type", "application/json; charset=utf-8");
    const TOKEN: (&str, &str) = ("authorization", "Bearer 0123456789abcdef");

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
            headers.insert(name, value.parse().unwrap());
        }
        headers
    }

    fn checked(method: Method, pairs: &[(&str, &str)]) -> Result<(), Refusal> {
        let token = AdminToken {
            name: "wall".into(),
            token: Some(Secret::new("0123456789abcdef").into()),
            role: AdminRole::Operate,
            ..AdminToken::default()
        };
        let credentials = Credentials::new(vec![token], [].into());
        let caller = check(&method, &headers(pairs), &credentials)?;
        assert_eq!(caller.name.as_deref(), Some("wall"));
        assert_eq!(caller.role, AdminRole::Operate);
        Ok(())
    }

    #[test]
    fn a_filter_must_lie_within_one_of_the_topics() {
        let token = AdminToken {
            token: Some(Secret::new("0123456789abcdef").into()),
            role: AdminRole::Users,
            topics: vec!["a/+/in".into(), "+/all".into()],
            ..AdminToken::default()
        };
        let credentials = Credentials::new(vec![token], [].into());
        let mut caller = check(&Method::GET, &headers(&[TOKEN]), &credentials).unwrap();
        assert!(!caller.may_read_metrics());
        for name in ["a/1/in", "a/+/in", "b/all"] {
            assert!(caller.check_topics(name).is_ok(), "{name}");
        }
        for name in ["a/#", "a/1/out", "$SYS/all", "", "a/x#/in"] {
            assert!(caller.check_topics(name).is_err(), "{name}");
        }
        caller.topics = None;
        assert!(caller.check_topics("$SYS/all").is_ok());
    }

    #[test]
    fn local_requests_name_an_address_and_pass_no_proxy() {
        for host in ["127.0.0.1:9883", "localhost", "[::1]:9883", "LOCALHOST:1"] {
            assert!(is_local(&headers(&[("host", host)])), "{host}");
        }
        for host in ["example.org", "127.0.0.1.example.org:9883", "", "[x]"] {
            assert!(!is_local(&headers(&[("host", host)])), "{host}");
        }
        for name in ["x-forwarded-for", "forwarded", "via", "x-real-ip"] {
            assert!(!is_local(&headers(&[OWN, (name, "127.0.0.1")])), "{name}");
        }
    }

    #[test]
    fn every_request_needs_a_token() {
        let remote = [("host", "broker.example.org"), ("via", "proxy"), TOKEN];
        assert_eq!(checked(Method::GET, &remote), Ok(()));
        for bad in ["Bearer 0123456789abcdeX", "0123456789abcdef", "Bearer "] {
            let refused = checked(Method::GET, &[OWN, ("authorization", bad)]);
            assert_eq!(refused, Err(Refusal::Token), "{bad}");
        }
        assert_eq!(checked(Method::GET, &[OWN]), Err(Refusal::Token));
        let without_tokens = check(&Method::GET, &headers(&[OWN]), &Credentials::default());
        assert_eq!(without_tokens, Err(Refusal::Token));
    }

    #[test]
    fn cross_origin_changes_are_rejected() {
        let own = ("origin", "http://127.0.0.1:9883");
        assert_eq!(checked(Method::POST, &[OWN, TOKEN, JSON, own]), Ok(()));
        assert_eq!(checked(Method::POST, &[OWN, TOKEN, JSON]), Ok(()));
        assert_eq!(checked(Method::DELETE, &[OWN, TOKEN]), Ok(()));
        for origin in ["http://example.org", "null", "http://127.0.0.1:80"] {
            for method in [Method::POST, Method::DELETE] {
                let refused = checked(method, &[OWN, TOKEN, JSON, ("origin", origin)]);
                assert_eq!(refused, Err(Refusal::Origin), "{origin}");
            }
        }
    }

    #[test]
    fn content_types_of_forms_are_rejected() {
        for kind in ["text/plain", "application/x-www-form-urlencoded", ""] {
            let refused = checked(Method::POST, &[OWN, TOKEN, ("content-type", kind)]);
            assert_eq!(refused, Err(Refusal::ContentType), "{kind}");
        }
    }
}
