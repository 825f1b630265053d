//! HTTP responses.

use bytes::Bytes;
use dunlin_api::{Error, ErrorCode};
use http_body_util::Full;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;
use serde_json::json;

use super::body::Body;

/// HTTP response with a complete body or a stream of events.
pub type Reply = Response<Body>;

/// HTTP response with a complete body. Unlike a [`Reply`], it can be cloned and used by any thread.
pub type BufferedReply = Response<Full<Bytes>>;

/// Result of a handler: the response that its route declares, or any other one, which is usually an error.
pub type Answer<T> = Result<T, Reply>;

/// Builds a response with any status and content type.
pub fn new(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Reply {
    with_body(status, kind, Full::new(body.into())).map(Body::Buffered)
}

/// Builds a response with any status, content type and body.
pub fn with_body<B>(status: StatusCode, kind: &'static str, body: B) -> Response<B> {
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(
        "x-content-type-options",
        HeaderValue::from_static("nosniff"),
    );
    reply
}

/// Builds a 200 response with JSON.
pub fn json(value: &impl Serialize) -> Reply {
    with_json(StatusCode::OK, value)
}

/// Builds a response with one line of text.
pub fn text(status: StatusCode, line: &str) -> Reply {
    buffered_text(status, line).map(Body::Buffered)
}

/// Builds a [`BufferedReply`] with one line of text.
pub fn buffered_text(status: StatusCode, line: &str) -> BufferedReply {
    with_body(
        status,
        "text/plain; charset=utf-8",
        format!("{line}\n").into(),
    )
}

/// Builds a response without a body (204).
pub fn no_content() -> Reply {
    let mut reply = new(StatusCode::NO_CONTENT, "", Bytes::new());
    reply.headers_mut().remove(CONTENT_TYPE);
    reply
}

/// Builds an error response: `{"code": "...", "error": "..."}`.
pub fn error(code: ErrorCode, what: &str) -> Reply {
    with_json(status_of(code), &Error::new(code, what))
}

/// Returns the status of a response with this code.
pub fn status_of(code: ErrorCode) -> StatusCode {
    StatusCode::from_u16(code.status()).expect("each code has a status of three digits")
}

/// Builds a 400 response (Bad Request) with an error message.
pub fn bad_request(what: &str) -> Reply {
    error(ErrorCode::InvalidRequest, what)
}

/// Builds a 404 response (Not Found) with an error message.
pub fn not_found(what: &str) -> Reply {
    error(ErrorCode::NotFound, what)
}

/// Builds a 409 response (Conflict) with an error message.
pub fn conflict(what: &str) -> Reply {
    error(ErrorCode::Conflict, what)
}

/// Builds a 405 response (Method Not Allowed). `allowed` lists the methods that are allowed, such as `GET, HEAD`.
pub fn method_not_allowed(allowed: &str) -> Reply {
    let mut reply = error(
        ErrorCode::MethodNotAllowed,
        &format!("method not allowed, use {allowed}"),
    );
    if let Ok(allowed) = HeaderValue::from_str(allowed) {
        reply.headers_mut().insert(ALLOW, allowed);
    }
    reply
}

/// Builds a JSON response with any status.
pub fn with_json(status: StatusCode, value: &impl Serialize) -> Reply {
    // The conversion to a `Value` sorts the keys.
    new(status, "application/json", json!(value).to_string())
}
