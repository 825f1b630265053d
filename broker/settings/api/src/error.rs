//! Error responses and their codes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Reason why a request has failed.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Error {
    /// Human-readable error message, which can change in any release.
    pub error: String,
    /// Stable code for programs.
    pub code: ErrorCode,
    /// With the code `check_unfinished`, the nodes that are still checking.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checking: Vec<String>,
}

impl Error {
    /// Creates an error with a code and a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Error {
            error: message.into(),
            code,
            checking: Vec::new(),
        }
    }

    /// Returns the error in the body of a response with this status, if it has one.
    pub fn read(status: u16, body: &Value) -> Option<Self> {
        Some(Error {
            error: Self::message_in(body)?.into(),
            code: ErrorCode::of_response(status, body),
            checking: Vec::deserialize(&body["checking"]).unwrap_or_default(),
        })
    }

    /// Returns the message of the error in a response or an event, if it has one.
    pub fn message_in(body: &Value) -> Option<&str> {
        body["error"].as_str()
    }
}

/// Declares the codes with their HTTP status. The first code of each status is the general one.
macro_rules! codes {
    ($($(#[$about:meta])* $name:ident = $status:tt,)*) => {
        /// Kind of an error. Later releases may add codes: treat an unknown one by the status of the response.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum ErrorCode {
            $($(#[$about])* #[schemars(extend("x-status" = $status))] $name,)*
        }

        impl ErrorCode {
            const ALL: &[ErrorCode] = &[$(ErrorCode::$name,)*];

            /// Returns the HTTP status of a response with this code.
            pub const fn status(self) -> u16 {
                match self {
                    $(ErrorCode::$name => $status,)*
                }
            }
        }
    };
}

codes! {
    /// The request is malformed, or has an invalid value. Correct it.
    InvalidRequest = 400,
    /// The token is missing or unknown. Send another one.
    TokenRequired = 401,
    /// The token or sign-in link has expired, was revoked, or fails a check. Get a new one.
    TokenRejected = 401,
    /// The role, the tenant or the configuration does not allow the request.
    Forbidden = 403,
    /// The path or the object does not exist.
    NotFound = 404,
    /// The path does not have this method. The header `Allow` lists its methods.
    MethodNotAllowed = 405,
    /// The body did not arrive in time. Send the request again.
    RequestTimeout = 408,
    /// The request does not fit the current state or version. Read it again before you decide.
    Conflict = 409,
    /// The body exceeds a limit. Send less in one request.
    TooLarge = 413,
    /// The content type is not `application/json`.
    UnsupportedMediaType = 415,
    /// A node does not accept the settings or the configuration. Correct them.
    InvalidSettings = 422,
    /// Nodes are still checking the settings, and nothing was changed. Send the request again.
    CheckUnfinished = 422,
    /// The path needs a WebSocket handshake.
    UpgradeRequired = 426,
    /// The change can delete data or alter access. Send it again with the parameter `confirm`.
    ConfirmationRequired = 428,
    /// A rate or a number of open requests has reached its limit. Try again later.
    RateLimited = 429,
    /// The broker has failed to handle the request. See its log.
    Internal = 500,
    /// Another node has not answered, or a reply cannot be received. A change may have been made.
    NoAnswer = 502,
    /// The broker or the cluster cannot handle the request now. Try again later.
    Unavailable = 503,
    /// The node is starting. Try again later, or ask another node.
    Starting = 503,
    /// The change was not confirmed in time, but may still take effect. Read the state before you repeat it.
    Unconfirmed = 504,
    /// The change cannot be stored. Free or repair the disk.
    StorageFailed = 507,
}

impl ErrorCode {
    /// Returns the code of an error response. The status decides if the body has no code, as from release 0.5.0, or
    /// one of a later release.
    pub fn of_response(status: u16, body: &Value) -> Self {
        if let Ok(code) = Self::deserialize(&body["code"]) {
            return code;
        }
        let general = Self::ALL.iter().find(|code| code.status() == status);
        general.copied().unwrap_or(ErrorCode::Internal)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn codes_and_their_statuses_never_change() {
        let codes = ErrorCode::ALL.iter().map(|code| (code, code.status()));
        let expected = json!([
            ["invalid_request", 400],
            ["token_required", 401],
            ["token_rejected", 401],
            ["forbidden", 403],
            ["not_found", 404],
            ["method_not_allowed", 405],
            ["request_timeout", 408],
            ["conflict", 409],
            ["too_large", 413],
            ["unsupported_media_type", 415],
            ["invalid_settings", 422],
            ["check_unfinished", 422],
            ["upgrade_required", 426],
            ["confirmation_required", 428],
            ["rate_limited", 429],
            ["internal", 500],
            ["no_answer", 502],
            ["unavailable", 503],
            ["starting", 503],
            ["unconfirmed", 504],
            ["storage_failed", 507],
        ]);
        assert_eq!(json!(Vec::from_iter(codes)), expected);
    }

    #[test]
    fn an_error_is_read_as_it_was_written() {
        let mut error = Error::new(ErrorCode::CheckUnfinished, "slow");
        assert_eq!(
            json!(error),
            json!({ "error": "slow", "code": "check_unfinished" })
        );
        error.checking.push("one".into());
        assert_eq!(Error::read(422, &json!(error)), Some(error));
        assert_eq!(Error::read(200, &json!({ "error": null })), None);
    }

    #[test]
    fn the_status_decides_without_a_known_code() {
        for body in [
            json!({ "error": "?" }),
            json!({ "code": "later" }),
            json!(null),
        ] {
            let code = |status| ErrorCode::of_response(status, &body);
            assert_eq!(code(401), ErrorCode::TokenRequired);
            assert_eq!(code(422), ErrorCode::InvalidSettings);
            assert_eq!(code(503), ErrorCode::Unavailable);
            assert_eq!(code(599), ErrorCode::Internal);
        }
    }
}
