//! Authenticates API requests and rejects cross-site ones.
//!
//! No token is needed if none is configured, only this machine can reach the API, and MQTT clients can't log in on any
//! listener (see `context/tokens.rs`). Web pages open in a browser on this machine could then reach the API too,
//! through forms and scripts (cross-site request forgery), or through a host name that resolves to 127.0.0.1 (DNS
//! rebinding). So without a token, the Host header must be an IP address or `localhost`. Requests that change something
//! are also rejected if they come from a page of another origin.

use std::net::SocketAddr;

use dunlin_api::operation::Role;
use dunlin_config::{AdminRole, Secret};
use dunlin_net::{is_forwarding_header, is_ip_or_localhost, is_same_origin};
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN,
    TRANSFER_ENCODING, WWW_AUTHENTICATE,
};
use hyper::{Method, StatusCode};

use super::credentials::{CredentialError, Credentials};
use super::reply::{self, Reply};
use crate::oidc::error::OidcError;

/// Sender of an API request, with the role that defines its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Name of the person or token; `None` if the request needed no token.
    pub name: Option<String>,
    /// Token that the caller has sent to this node, so that it can be checked again while the request lasts.
    pub token: Option<Secret>,
    pub role: AdminRole,
    /// Tenant to which the caller is limited.
    pub tenant: Option<String>,
    /// Network address that the API request came from.
    pub address: Option<SocketAddr>,
    /// Whether the request comes from another node of the cluster. This node then answers only for itself.
    pub is_node: bool,
}

impl Caller {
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
    /// The request has no valid token, although one is required.
    #[error("the token is missing or unknown")]
    Token,
    /// The Host header is neither an IP address nor `localhost`.
    #[error("the Host header must be an IP address or localhost, unless admin.token is set")]
    Host,
    /// A proxy forwarded the request without a token, so its client may run on another machine.
    #[error("requests through a proxy require admin.token")]
    Forwarded,
    /// The request comes from a page of another origin.
    #[error("cross-origin requests are not allowed")]
    Origin,
    /// The POST request has a body whose content type is not `application/json`, so an HTML form may have sent it.
    #[error("Content-Type must be application/json")]
    ContentType,
}

impl Refusal {
    pub fn status(&self) -> StatusCode {
        match self {
            Refusal::Credential(CredentialError::Oidc(OidcError::Unavailable(_))) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Refusal::Credential(CredentialError::Oidc(OidcError::NoRole { .. }))
            | Refusal::Host
            | Refusal::Forwarded
            | Refusal::Origin => StatusCode::FORBIDDEN,
            Refusal::Credential(_) | Refusal::Token => StatusCode::UNAUTHORIZED,
            Refusal::ContentType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        }
    }

    /// Returns the HTTP error response for a rejected request.
    pub fn reply(self) -> Reply {
        let what = match &self {
            Refusal::Token => "an admin token is required (Authorization: Bearer TOKEN); `dunlin dashboard` on this \
                 broker's machine prints a login link. A token that a node has created works only on that \
                 node; for one that works on all, set the same admin.token on each".into(),
            other => other.to_string(),
        };
        let mut reply = reply::error(self.status(), &what);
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
    let mut caller = Caller {
        name: None,
        token: None,
        role: AdminRole::Admin,
        tenant: None,
        address: None,
        is_node: false,
    };
    if !credentials.is_empty() {
        let token = bearer_token(headers).ok_or(Refusal::Token)?;
        let owner = credentials.identify(token).map_err(|error| match error {
            CredentialError::Unknown => Refusal::Token,
            error => Refusal::Credential(error),
        })?;
        caller.name = Some(owner.name);
        caller.token = Some(Secret::new(token));
        caller.role = owner.role;
        caller.tenant = owner.tenant;
    } else if !is_ip_or_localhost(text(headers, HOST).unwrap_or_default()) {
        return Err(Refusal::Host);
    } else if is_forwarded(headers) {
        return Err(Refusal::Forwarded);
    }
    check_origin(method, headers)?;
    Ok(caller)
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

/// Returns whether an HTTP proxy forwarded the request. The sender of the request may then be on any machine.
fn is_forwarded(headers: &HeaderMap) -> bool {
    headers
        .keys()
        .any(|name| is_forwarding_header(name.as_str()))
}

/// Returns whether a web page of another origin sent the request.
pub fn is_cross_origin(headers: &HeaderMap) -> bool {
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
    scheme.eq_ignore_ascii_case("Bearer").then_some(token)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dunlin_config::AdminToken;
    use dunlin_config::schema::scalar::Scalar;

    fn checked(method: Method, pairs: &[(&str, &str)], token: Option<&str>) -> Result<(), Refusal> {
        let tokens = token.map(|token| AdminToken {
            name: "wall".into(),
            token: Secret::from_text(token),
            role: AdminRole::Operate,
            tenant: None,
        });
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
            headers.insert(name, value.parse().unwrap());
        }
        let caller = check(
            &method,
            &headers,
            &Credentials::new(Vec::from_iter(tokens), [].into()),
        )?;
        let expected = match token {
            Some(_) => (Some("wall".into()), AdminRole::Operate),
            None => (None, AdminRole::Admin),
        };
        assert_eq!((caller.name, caller.role), expected);
        Ok(())
    }

    const OWN: (&str, &str) = ("host", "127.0.0.1:9883");
    const JSON: (&str, &str) = ("content-type", "application/json; charset=utf-8");

    #[test]
    fn without_a_token_the_host_must_be_an_address() {
        for host in ["127.0.0.1:9883", "localhost", "[::1]:9883", "LOCALHOST:1"] {
            assert_eq!(
                checked(Method::GET, &[("host", host)], None),
                Ok(()),
                "{host}"
            );
        }
        for host in ["example.org", "127.0.0.1.example.org:9883", "", "[x]"] {
            let refused = checked(Method::GET, &[("host", host)], None);
            assert_eq!(refused, Err(Refusal::Host), "{host}");
        }
    }

    #[test]
    fn a_configured_token_is_required() {
        let token = Some("0123456789abcdef");
        let good = ("authorization", "Bearer 0123456789abcdef");
        let host = ("host", "broker.example.org");
        assert_eq!(checked(Method::GET, &[host, good], token), Ok(()));
        for bad in ["Bearer 0123456789abcdeX", "0123456789abcdef", "Bearer "] {
            let refused = checked(Method::GET, &[OWN, ("authorization", bad)], token);
            assert_eq!(refused, Err(Refusal::Token), "{bad}");
        }
        assert_eq!(checked(Method::GET, &[OWN], token), Err(Refusal::Token));
    }

    #[test]
    fn forwarded_requests_need_a_token() {
        let good = ("authorization", "Bearer 0123456789abcdef");
        for name in ["x-forwarded-for", "forwarded", "via", "x-real-ip"] {
            let forwarded = (name, "127.0.0.1");
            let refused = checked(Method::GET, &[OWN, forwarded], None);
            assert_eq!(refused, Err(Refusal::Forwarded), "{name}");
            let known = checked(
                Method::GET,
                &[OWN, forwarded, good],
                Some("0123456789abcdef"),
            );
            assert_eq!(known, Ok(()), "{name}");
        }
    }

    #[test]
    fn cross_origin_changes_are_rejected() {
        let own = ("origin", "http://127.0.0.1:9883");
        assert_eq!(checked(Method::POST, &[OWN, JSON, own], None), Ok(()));
        assert_eq!(checked(Method::POST, &[OWN, JSON], None), Ok(()));
        assert_eq!(checked(Method::DELETE, &[OWN], None), Ok(()));
        for origin in ["http://example.org", "null", "http://127.0.0.1:80"] {
            for method in [Method::POST, Method::DELETE] {
                let refused = checked(method, &[OWN, JSON, ("origin", origin)], None);
                assert_eq!(refused, Err(Refusal::Origin), "{origin}");
            }
        }
    }

    #[test]
    fn content_types_of_forms_are_rejected() {
        for kind in ["text/plain", "application/x-www-form-urlencoded", ""] {
            let refused = checked(Method::POST, &[OWN, ("content-type", kind)], None);
            assert_eq!(refused, Err(Refusal::ContentType), "{kind}");
        }
    }
}
