//! Interprets the responses of the web server to webhook requests.

use std::time::Duration;

use crate::batches::protocol::Outcome;

/// Maximum delay before a retry that the web server can request with the header Retry-After.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

/// Use of templates by a webhook, which determines whether a message or the configuration causes an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Templating {
    /// No templates: the server was written for Dunlin's format.
    None,
    /// Only the body has a template, so all messages go to the same resource.
    Body,
    /// The URL or the headers depend on the message.
    Target,
}

/// Interprets a status code and the header Retry-After (RFC 9110, sections 15 and 10.2.3). A date in Retry-After is
/// ignored, so that the default delay applies.
pub(crate) fn interpret(status: u16, retry_after: Option<&str>, templating: Templating) -> Outcome {
    let error = format!("the server answered {status}");
    match status {
        200..=299 => Outcome::Delivered,
        // An operator can fix a wrong password or a missing table.
        403 | 404 if templating == Templating::Body => Outcome::Retry { error, after: None },
        // The resource that the message names exists, which a retry doesn't change.
        409 if templating == Templating::Target && retry_after.is_none() => Outcome::Rejected {
            error,
            divisible: false,
        },
        // Retry after status 401 (Unauthorized), because it is not caused by the messages and the credentials may be
        // renewed. Status 409 (Conflict) means that the server still processes a request with this Idempotency-Key.
        401 | 408 | 409 | 425 | 429 | 500..=599 => Outcome::Retry {
            error,
            after: retry_after.and_then(seconds),
        },
        _ => Outcome::Rejected {
            error,
            divisible: matches!(status, 400 | 413 | 422),
        },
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
    use super::*;

    #[test]
    fn status_codes_determine_the_outcome() {
        for status in [200, 201, 202, 204, 299] {
            assert_eq!(
                interpret(status, None, Templating::None),
                Outcome::Delivered,
                "{status}"
            );
        }
        for status in [401, 408, 409, 425, 429, 500, 502, 503, 504, 599] {
            let verdict = interpret(status, None, Templating::None);
            assert!(matches!(verdict, Outcome::Retry { .. }), "{status}");
        }
        for (status, expected) in [
            (301, false),
            (304, false),
            (308, false),
            (400, true),
            (402, false),
            (404, false),
            (413, true),
            (422, true),
            (431, false),
            (600, false),
        ] {
            let rejected = Outcome::Rejected {
                error: format!("the server answered {status}"),
                divisible: expected,
            };
            assert_eq!(interpret(status, Some("1"), Templating::None), rejected);
        }
    }

    #[test]
    fn errors_are_retried_unless_the_message_can_cause_them() {
        for (templating, expected) in [
            (Templating::None, [false, false, true]),
            (Templating::Body, [true, true, true]),
            (Templating::Target, [false, false, false]),
        ] {
            let is_retried =
                |status| matches!(interpret(status, None, templating), Outcome::Retry { .. });
            assert_eq!([403, 404, 409].map(is_retried), expected, "{templating:?}");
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
            let Outcome::Retry { after, .. } = interpret(409, Some(text), Templating::None) else {
                panic!("409 leads to a retry");
            };
            assert_eq!(after, expected.map(Duration::from_secs), "{text}");
        }
    }
}
