//! Settings of a webhook.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use dunlin_net::client::OutboundProxy;

use super::target::Target;
use crate::batches::settings::BatchSettings;

/// Maximum value of the setting `timeout`.
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

/// Settings of a webhook.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookSettings {
    /// URL of the requests, with `http://` or `https://`. Put credentials into `headers`, not into the URL.
    pub url: String,
    /// Additional request headers, such as `Authorization`. At most 64 headers of 8 KiB each. Headers that the webhook
    /// sets itself are rejected. Values are never logged.
    pub headers: Vec<(String, String)>,
    /// Template that is appended to `url`. Begins with `/` or `?`, or with `&` if `url` has a query.
    pub path_template: Option<String>,
    /// Names and templates of headers that depend on the message.
    pub header_templates: Vec<(String, String)>,
    /// Template for each message in the body. Default: an object with the topic, payload and properties.
    pub body_template: Option<String>,
    /// Structure of the body.
    pub body_format: BodyFormat,
    /// Content type of the body. The default depends on `body_format`.
    pub content_type: Option<String>,
    /// Method of the requests.
    pub method: HttpMethod,
    /// Timeout of a request, from name resolution to the end of the response. 1 ms to 1 h, default 10 s.
    pub timeout: Duration,
    /// PEM files with certificate authorities to trust, and directories with `.pem` and `.crt` files. If empty, the
    /// system's authorities are trusted.
    pub authorities: Vec<PathBuf>,
    /// Proxy for the connections to the web server.
    pub proxy: Option<OutboundProxy>,
    /// Name, topics, batches and session of the webhook. Each request contains a batch.
    pub batches: BatchSettings,
}

/// Structure of the body of a webhook request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BodyFormat {
    /// JSON array with one element for each message.
    #[default]
    Array,
    /// Newline-delimited JSON.
    Lines,
    /// Two lines of JSON for each message, for the bulk API. The response has a result for each message.
    Elasticsearch,
    /// JSON for one message.
    Single,
    /// Result of the template for one message, without escaping.
    Raw,
}

/// Method of webhook requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpMethod {
    /// `POST`.
    #[default]
    Post,
    /// `PUT`.
    Put,
    /// `PATCH`.
    Patch,
}

impl Default for WebhookSettings {
    fn default() -> Self {
        WebhookSettings {
            url: String::new(),
            headers: Vec::new(),
            path_template: None,
            header_templates: Vec::new(),
            body_template: None,
            body_format: BodyFormat::default(),
            content_type: None,
            method: HttpMethod::default(),
            timeout: Duration::from_secs(10),
            authorities: Vec::new(),
            proxy: None,
            batches: BatchSettings::default(),
        }
    }
}

impl WebhookSettings {
    /// Checks the timeout of the requests.
    ///
    /// # Errors
    /// The timeout is out of range.
    pub(crate) fn check_timeout(&self) -> Result<(), String> {
        if (Duration::from_millis(1)..=MAX_TIMEOUT).contains(&self.timeout) {
            Ok(())
        } else {
            Err("timeout is not 1 ms to an hour".into())
        }
    }
}

/// Omits possible secrets: the path of the URL, header values and the password.
impl fmt::Debug for WebhookSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = Target::new(&self.url, &[]).map(|target| target.origin());
        let headers: Vec<_> = self.headers.iter().map(|(name, _)| name).collect();
        f.debug_struct("WebhookSettings")
            .field("name", &self.batches.name)
            .field("origin", &origin)
            .field("topics", &self.batches.topics)
            .field("headers", &headers)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_is_limited() {
        for (milliseconds, is_valid) in
            [(0, false), (1, true), (3_600_000, true), (3_600_001, false)]
        {
            let settings = WebhookSettings {
                timeout: Duration::from_millis(milliseconds),
                ..WebhookSettings::default()
            };
            assert_eq!(settings.check_timeout().is_ok(), is_valid, "{milliseconds}");
        }
    }

    #[test]
    fn debug_output_contains_no_secrets() {
        let settings = WebhookSettings {
            url: "http://a/secret".into(),
            headers: vec![("Authorization".into(), "secret".into())],
            batches: BatchSettings {
                local_password: Some(b"secret".to_vec()),
                ..BatchSettings::default()
            },
            ..WebhookSettings::default()
        };
        let shown = format!("{settings:?}");
        assert!(shown.contains("http://a") && shown.contains("Authorization"));
        assert!(!shown.contains("secret"), "{shown}");
        assert!(!shown.contains(&format!("{:?}", b"secret")), "{shown}");
    }
}
