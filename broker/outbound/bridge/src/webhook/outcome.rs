//! Interprets the responses of the web server to webhook requests.

use std::io::ErrorKind;
use std::time::Duration;

use dunlin_http_client::Error;

use crate::batches::protocol::Outcome;

/// Maximum delay before a retry that the web server can request with the header Retry-After.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

/// Interprets a status code and the header Retry-After (RFC 9110, sections 15 and 10.2.3). A date in Retry-After is
/// ignored, so that the default delay applies. `url_or_headers_depend_on_message` is set if the URL or the headers
/// depend on the message.
///
/// Messages are rejected permanently only for statuses that their content can cause. All other error statuses are
/// retried, because they come from the configuration, the server or a proxy, and end when the cause is fixed.
pub(crate) fn interpret(
    status: u16,
    retry_after: Option<&str>,
    url_or_headers_depend_on_message: bool,
) -> Outcome {
    let mut error = format!("the server answered {status}");
    let divisible = match status {
        200..=299 => return Outcome::Delivered,
        401 | 407 if !url_or_headers_depend_on_message && retry_after.is_none() => {
            return Outcome::Unreachable(error);
        }
        400 | 413 | 422 => true,
        // These statuses concern the URL or the headers, so they reject messages permanently if templates build those
        // from the message. The batch isn't divisible (`false`): all messages of one request have the same URL and
        // headers, so each half would fail, too.
        403 | 404 | 410 | 412 | 414 | 431 if url_or_headers_depend_on_message => false,
        // With a URL or headers from the message, 409 (Conflict) means that the resource already exists, which is
        // permanent. In other cases, the server is still processing a request with this Idempotency-Key, so the request
        // is retried.
        409 if url_or_headers_depend_on_message && retry_after.is_none() => false,
        _ => {
            if let 301..=303 | 307 | 308 = status {
                error += "; redirects are not followed, so set url to the new address";
            }
            let after = retry_after.and_then(seconds);
            return Outcome::Retry { error, after };
        }
    };
    Outcome::Rejected { error, divisible }
}

/// Returns the outcome of a request that the HTTP client could not complete.
pub(crate) fn failed(error: &Error) -> Outcome {
    match error {
        Error::Tunnel(error) => Outcome::Unreachable(error.to_string()),
        Error::Connect(_) | Error::Handshake(_) | Error::NoTls => {
            Outcome::Unreachable(format!("io: {error}"))
        }
        Error::TimedOutBeforeSending => {
            Outcome::Unreachable("no connection within the webhook's timeout".into())
        }
        Error::Io(error) => {
            let text = format!("io: {error}");
            match error.kind() {
                ErrorKind::ConnectionRefused
                | ErrorKind::HostUnreachable
                | ErrorKind::NetworkUnreachable => Outcome::Unreachable(text),
                _ => no_response(text),
            }
        }
        Error::TimedOut => no_response("no response within the webhook's timeout".into()),
        Error::Invalid(text) => no_response(text.clone()),
        error => no_response(format!("io: {error}")),
    }
}

/// Returns the outcome of a webhook request without a response.
pub(crate) fn no_response(error: String) -> Outcome {
    Outcome::Retry { error, after: None }
}

fn seconds(text: &str) -> Option<Duration> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    // Numbers that don't fit into 64 bits exceed the maximum delay anyway.
    let seconds = is_number.then(|| text.parse().unwrap_or(u64::MAX))?;
    Some(Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use dunlin_net::client::ConnectError;

    use super::*;

    #[test]
    fn no_message_is_blamed_before_a_request_was_sent() {
        let cause = || std::io::Error::other("cause");
        for error in [
            ConnectError::Resolve("server.invalid".into(), cause()).into(),
            ConnectError::Connect(([127, 0, 0, 1], 1).into(), cause()).into(),
            Error::Handshake(cause()),
            Error::TimedOutBeforeSending,
            Error::NoTls,
        ] {
            assert!(matches!(failed(&error), Outcome::Unreachable(_)), "{error}");
        }
        for error in [Error::Io(cause()), Error::TimedOut, Error::Unfinished(200)] {
            assert!(matches!(failed(&error), Outcome::Retry { .. }), "{error}");
        }
    }

    #[test]
    fn errors_are_retried_unless_the_message_can_cause_them() {
        for (url_or_headers_depend_on_message, expected) in [
            (false, &[400, 413, 422][..]),
            (true, &[400, 403, 404, 409, 410, 412, 413, 414, 422, 431]),
        ] {
            let mut rejected = Vec::new();
            for status in 100..=999 {
                match interpret(status, None, url_or_headers_depend_on_message) {
                    Outcome::Delivered => assert_eq!(status / 100, 2),
                    Outcome::Rejected { divisible, .. } => {
                        assert_eq!(divisible, matches!(status, 400 | 413 | 422));
                        rejected.push(status);
                    }
                    other if matches!(status, 401 | 407) && !url_or_headers_depend_on_message => {
                        assert!(matches!(other, Outcome::Unreachable(_)));
                    }
                    other => assert!(status / 100 != 2 && matches!(other, Outcome::Retry { .. })),
                }
            }
            assert_eq!(rejected, expected);
        }
    }

    #[test]
    fn retry_after_is_limited() {
        for (text, expected) in [
            ("0", Some(0)),
            ("7", Some(7)),
            ("86400", Some(600)),
            ("99999999999999999999999", Some(600)),
            ("+7", None),
            ("", None),
            ("Sun, 06 Nov 1994 08:49:37 GMT", None),
        ] {
            let Outcome::Retry { after, .. } = interpret(409, Some(text), true) else {
                panic!("409 leads to a retry");
            };
            assert_eq!(after, expected.map(Duration::from_secs), "{text}");
        }
    }
}
