//! Requests of an auth plugin that its login service has not judged.
//!
//! A plugin may leave such a client to the next one, and its answer has no field for the reason. Without it, an outage of
//! the service would look like many wrong passwords.

use dunlin_auth::ServiceFailure;
use dunlin_plugin_services::{HttpError, Response};

/// Result of the last network operation in a call of an auth plugin.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Contact {
    /// The plugin has not used the network, for example because it has cached the answer.
    #[default]
    Unused,
    /// Nothing shows that the service is unreachable. It may still have failed.
    Made,
    /// The network has failed, or a proxy can't reach the service. Contains the cause.
    Failed(String),
}

impl Contact {
    pub(crate) fn of_response(response: &Result<Response, HttpError>) -> Self {
        match response {
            Ok(response) if matches!(response.status, 502..=504) => {
                Self::Failed(describe(response))
            }
            Err(error) if error.is_network_failure() => Self::Failed(error.to_string()),
            _ => Self::Made,
        }
    }
}

/// Returns the failure if there is no response, or one that may come from a proxy in front of the service.
pub(crate) fn of_response(response: &Result<Response, HttpError>) -> Option<ServiceFailure> {
    let response = match response {
        Ok(response) => response,
        Err(error) => return Some(ServiceFailure::Outage(error.to_string())),
    };
    let cause = || describe(response);
    match response.status {
        404 => Some(ServiceFailure::OutageOrUnknownUser(format!(
            "{}, so it is down or doesn't know the user",
            cause()
        ))),
        // Web frameworks also reject a wrong password with an HTML page.
        ..300 | 401 => None,
        300..=399 | 405 | 407 | 408 | 421 | 429 | 500.. => Some(ServiceFailure::Outage(cause())),
        _ => is_html(response)
            .then(|| ServiceFailure::OutageOrUnknownUser(cause() + " and an HTML page")),
    }
}

fn describe(response: &Response) -> String {
    format!("the service responded with status {}", response.status)
}

fn is_html(response: &Response) -> bool {
    let mut fields = response.headers.iter();
    fields.any(|(name, value)| {
        name == "content-type" && value.to_ascii_lowercase().starts_with("text/html")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(status: u16, content_type: &str) -> Option<ServiceFailure> {
        of_response(&Ok(Response {
            status,
            headers: vec![("content-type".into(), content_type.into())],
            body: Vec::new(),
        }))
    }

    #[test]
    fn an_invalid_request_says_nothing_about_the_network() {
        let contact = |error| Contact::of_response(&Err(error));
        assert_eq!(
            contact(HttpError::Failed("URL too long".into())),
            Contact::Made
        );
        assert!(matches!(contact(HttpError::TimedOut), Contact::Failed(_)));
    }

    #[test]
    fn only_responses_of_the_service_judge_a_login() {
        const JSON: &str = "application/json";
        const HTML: &str = "text/html; charset=utf-8";
        for (status, content_type) in [
            (200, JSON),
            (204, HTML),
            (400, JSON),
            (401, HTML),
            (403, JSON),
        ] {
            assert_eq!(failure(status, content_type), None, "{status}");
        }
        for (status, content_type) in [
            (302, JSON),
            (405, JSON),
            (408, JSON),
            (429, JSON),
            (503, JSON),
        ] {
            let failure = failure(status, content_type);
            assert!(
                matches!(failure, Some(ServiceFailure::Outage(_))),
                "{status}"
            );
        }
        for failure in [failure(404, JSON), failure(400, HTML), failure(403, HTML)] {
            assert!(matches!(
                failure,
                Some(ServiceFailure::OutageOrUnknownUser(_))
            ));
        }
        assert!(of_response(&Err(HttpError::TimedOut)).is_some());
    }
}
