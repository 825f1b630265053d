//! Authenticates API requests and rejects cross-site ones.
//!
//! No token is needed if none is configured, only this machine can reach the API, and MQTT clients can't log in on any
//! listener (see `context/tokens.rs`). Web pages open in a browser on this machine could then reach the API too,
//! through forms and scripts (cross-site request forgery), or through a host name that resolves to 127.0.0.1 (DNS
//! rebinding). So without a token, the Host header must be an IP address or `localhost`. Requests that change something
//! are also rejected if they come from a page of another origin.

use std::net::SocketAddr;

use dunlin_config::{AdminRole, AdminToken, Secret};
use dunlin_net::{is_forwarding_header, is_ip_or_localhost, is_same_origin};
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName, ORIGIN,
    TRANSFER_ENCODING,
};
use hyper::{Method, StatusCode};
use subtle::ConstantTimeEq;

use super::reply::{self, Reply};

/// Sender of an API request, with the role that defines its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Name of the caller's token; `None` if the request needed no token.
    pub name: Option<String>,
    /// Token that the caller has sent to this node, so that it can be checked again while the request lasts.
    pub token: Option<Secret>,
    pub role: AdminRole,
    /// Network address that the API request came from.
    pub address: Option<SocketAddr>,
    /// Whether the request comes from another node of the cluster. This node then answers only for itself.
    pub is_node: bool,
}

/// Reason for rejecting a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request has no valid token, although one is required.
    Token,
    /// The Host header is neither an IP address nor `localhost`.
    Host,
    /// A proxy forwarded the request without a token, so its client may run on another machine.
    Forwarded,
    /// The request comes from a page of another origin.
    Origin,
    /// The POST request has a body whose content type is not `application/json`, so an HTML form may have sent it.
    ContentType,
}

impl Refusal {
    /// Returns the HTTP error response for a rejected request.
    pub fn reply(self) -> Reply {
        match self {
            Refusal::Token => {
                let what = "an admin token is required (Authorization: Bearer TOKEN); `dunlin dashboard` on this \
                            broker's machine prints a login link. A token that a node has created works only on that \
                            node; for one that works on all, set the same admin.token on each";
                let mut reply = reply::error(StatusCode::UNAUTHORIZED, what);
                let challenge = hyper::header::HeaderValue::from_static("Bearer");
                reply
                    .headers_mut()
                    .insert(hyper::header::WWW_AUTHENTICATE, challenge);
                reply
            }
            Refusal::Host => reply::error(
                StatusCode::FORBIDDEN,
                "the Host header must be an IP address or localhost, unless admin.token is set",
            ),
            Refusal::Forwarded => reply::error(
                StatusCode::FORBIDDEN,
                "requests through a proxy require admin.token",
            ),
            Refusal::Origin => reply::error(
                StatusCode::FORBIDDEN,
                "cross-origin requests are not allowed",
            ),
            Refusal::ContentType => reply::error(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "Content-Type must be application/json",
            ),
        }
    }
}

/// Authenticates a request. The caller's role is checked later, against the route.
///
/// # Errors
/// The reason for rejecting the request.
pub fn check(
    method: &Method,
    headers: &HeaderMap,
    tokens: &[AdminToken],
) -> Result<Caller, Refusal> {
    let caller = |name, token, role| Caller {
        name,
        token,
        role,
        address: None,
        is_node: false,
    };
    let caller = match bearer_token(headers).and_then(|token| find_token(tokens, token)) {
        Some(token) => caller(Some(token.name.clone()), token.token.clone(), token.role),
        None if !tokens.is_empty() => return Err(Refusal::Token),
        None if !is_ip_or_localhost(text(headers, HOST).unwrap_or_default()) => {
            return Err(Refusal::Host);
        }
        None if is_forwarded(headers) => return Err(Refusal::Forwarded),
        None => caller(None, None, AdminRole::Admin),
    };
    if method == Method::GET || method == Method::HEAD {
        return Ok(caller);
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
    Ok(caller)
}

/// Returns whether an HTTP proxy forwarded the request. The sender of the request may then be on any machine.
fn is_forwarded(headers: &HeaderMap) -> bool {
    headers
        .keys()
        .any(|name| is_forwarding_header(name.as_str()))
}

/// Finds the configured token that equals `given`. The comparison takes constant time for tokens of the same length.
pub fn find_token<'t>(tokens: &'t [AdminToken], given: &[u8]) -> Option<&'t AdminToken> {
    let is_given = |token: &&AdminToken| {
        let secret = token.token.as_ref();
        secret.is_some_and(|secret| bool::from(given.ct_eq(secret.reveal().as_bytes())))
    };
    tokens.iter().find(is_given)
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

fn bearer_token(headers: &HeaderMap) -> Option<&[u8]> {
    let value = headers.get(AUTHORIZATION)?;
    value.as_bytes().strip_prefix(b"Bearer ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use dunlin_config::schema::scalar::Scalar;

    fn checked(method: Method, pairs: &[(&str, &str)], token: Option<&str>) -> Result<(), Refusal> {
        let tokens = token.map(|token| AdminToken {
            name: "wall".into(),
            token: Secret::from_text(token),
            role: AdminRole::Operate,
        });
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
            headers.insert(name, value.parse().unwrap());
        }
        let caller = check(&method, &headers, tokens.as_slice())?;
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
