//! Builds the URL, headers and body of webhook requests from messages.

use super::body;
use super::settings::{BodyFormat, WebhookSettings};
use super::target::Target;
use super::templates::{Templates, with_input};
use crate::system::mapper::TransitMessage;

/// Builder of a webhook's requests.
pub(crate) struct Encoder {
    /// URL and headers without the parts from templates.
    pub base: Target,
    pub format: BodyFormat,
    templates: Templates,
}

impl Encoder {
    /// Validates the settings that describe requests.
    ///
    /// # Errors
    /// A setting is invalid. The error message contains no header values.
    pub fn new(settings: &WebhookSettings) -> Result<Self, String> {
        let mut base = Target::new(&settings.url, &settings.headers)?;
        match (&settings.content_type, settings.body_format) {
            (Some(content_type), _) => base.set_content_type(content_type)?,
            (None, BodyFormat::Lines | BodyFormat::Elasticsearch) => {
                base.set_content_type("application/x-ndjson")?;
            }
            (None, BodyFormat::Raw) => base.set_content_type("application/octet-stream")?,
            (None, BodyFormat::Array | BodyFormat::Single) => {}
        }
        let path = settings.path_template.as_deref().unwrap_or_default();
        check_bulk_url(&format!("{}{path}", settings.url), settings.body_format)?;
        Ok(Encoder {
            base,
            format: settings.body_format,
            templates: Templates::new(settings)?,
        })
    }

    /// Returns whether the URL or the headers depend on the message.
    pub fn url_or_headers_depend_on_message(&self) -> bool {
        self.templates.url_or_headers_depend_on_message()
    }

    /// Checks that a message fits all templates.
    ///
    /// # Errors
    /// The message doesn't fit a template. The error says why.
    pub fn check(&self, message: &TransitMessage) -> Result<(), String> {
        if !self.templates.url_or_headers_depend_on_message() && !self.templates.has_body() {
            return Ok(());
        }
        with_input(message, |input| {
            if self.templates.url_or_headers_depend_on_message() {
                self.templates.target(&self.base, input)?;
            }
            self.templates.append_body(input, &mut Vec::new())
        })
    }

    /// Returns how many messages at the start of `messages` can share a request.
    pub fn request_len(&self, messages: &[TransitMessage]) -> usize {
        if matches!(self.format, BodyFormat::Single | BodyFormat::Raw) {
            return 1;
        }
        if !self.templates.url_or_headers_depend_on_message() {
            return messages.len();
        }
        let mut targets = messages.iter().map(|message| self.target(message));
        let first = targets.next();
        1 + targets.take_while(|it| Some(it) == first.as_ref()).count()
    }

    /// Returns the URL and headers for a message.
    ///
    /// # Errors
    /// The message doesn't fit a template.
    pub fn target(&self, message: &TransitMessage) -> Result<Target, String> {
        with_input(message, |input| self.templates.target(&self.base, input))
    }

    /// Returns the body for messages that share a request.
    ///
    /// # Errors
    /// A message doesn't fit the template.
    pub fn body(&self, messages: &[TransitMessage]) -> Result<Vec<u8>, String> {
        let (start, separator, end) = match self.format {
            BodyFormat::Array => ("[", ",", "]"),
            BodyFormat::Lines | BodyFormat::Elasticsearch => ("", "\n", "\n"),
            BodyFormat::Single | BodyFormat::Raw => ("", "", ""),
        };
        let mut body = Vec::from(start);
        for (index, message) in messages.iter().enumerate() {
            if index > 0 {
                body.extend_from_slice(separator.as_bytes());
            }
            if self.templates.has_body() {
                with_input(message, |input| {
                    self.templates.append_body(input, &mut body)
                })?;
            } else {
                body::append(message, &mut body)?;
            }
        }
        body.extend_from_slice(end.as_bytes());
        Ok(body)
    }
}

/// Checks that a URL of Elasticsearch's bulk API is configured so that the webhook sees the errors of single documents
/// in the responses.
fn check_bulk_url(url: &str, format: BodyFormat) -> Result<(), String> {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    match format {
        BodyFormat::Lines if path.trim_end_matches('/').ends_with("/_bulk") => {
            Err("a _bulk url needs body_format = \"elasticsearch\", which detects refused documents".into())
        }
        BodyFormat::Elasticsearch if query.split('&').any(|it| it.starts_with("filter_path=")) => {
            Err("the url must not contain filter_path, because the result of each document is needed".into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Property;

    use super::*;

    fn encoder(change: impl FnOnce(&mut WebhookSettings)) -> Result<Encoder, String> {
        let mut settings = WebhookSettings {
            url: "http://a/".into(),
            ..WebhookSettings::default()
        };
        change(&mut settings);
        Encoder::new(&settings)
    }

    fn message(topic: &str, payload: &str) -> TransitMessage {
        TransitMessage::new(topic.into(), payload.into())
    }

    #[test]
    fn the_format_joins_the_messages() {
        let messages = [message("a", "[1,\n2]"), message("b", "3")];
        let (json, lines) = ("application/json", "application/x-ndjson");
        for (format, template, content_type, expected) in [
            (BodyFormat::Array, "{payload}", json, "[[1,2],3]"),
            (BodyFormat::Lines, "{payload}\n", lines, "[1,2]\n3\n"),
            (
                BodyFormat::Elasticsearch,
                "{}\n{topic}",
                lines,
                "{}\n\"a\"\n{}\n\"b\"\n",
            ),
            (BodyFormat::Single, "\"{payload}\"", json, "\"[1,\\n2]\""),
            (
                BodyFormat::Raw,
                "{payload}\n",
                "application/octet-stream",
                "[1,\n2]\n",
            ),
        ] {
            let encoder =
                encoder(|it| (it.body_format, it.body_template) = (format, Some(template.into())));
            let encoder = encoder.unwrap();
            let body = encoder.body(&messages[..encoder.request_len(&messages)]);
            assert_eq!(String::from_utf8(body.unwrap()).unwrap(), expected);
            assert_eq!(encoder.base.headers["content-type"], content_type);
        }
    }

    #[test]
    fn only_consecutive_messages_with_the_same_target_share_a_request() {
        let encoder = encoder(|it| {
            it.path_template = Some("/{topic}?q={qos}".into());
            it.header_templates = vec![("X-Site".into(), "{property.site|default:\"\"}".into())];
        });
        let encoder = encoder.unwrap();
        let mut messages = ["a/?", "a/?", "b", "b", "a/?"].map(|topic| message(topic, ""));
        let property = Property::UserProperty("site", "7");
        messages[3].properties.push(property).unwrap();
        let lengths = [0, 2, 3, 4].map(|start| encoder.request_len(&messages[start..]));
        assert_eq!(lengths, [2, 1, 1, 1]);
        assert_eq!(
            encoder.target(&messages[0]).unwrap().url,
            "http://a/a%2F%3F?q=0"
        );
        assert_eq!(encoder.target(&messages[3]).unwrap().headers["x-site"], "7");
        let error = encoder.check(&message("..", "")).unwrap_err();
        assert!(error.starts_with("path_template: "), "{error}");
    }

    #[test]
    fn templates_get_the_id_and_the_publisher() {
        let encoder = encoder(|it| {
            it.path_template = Some("/{message_id}".into());
            it.body_template = Some("[{client_id}, {username}]".into());
        });
        let (encoder, mut message) = (encoder.unwrap(), message("t", ""));
        message.id = Some("0a".into());
        (message.client_id, message.user_name) = (Some("pump".into()), Some("alice".into()));
        assert_eq!(encoder.target(&message).unwrap().url, "http://a/0a");
        assert_eq!(encoder.body(&[message]).unwrap(), br#"[["pump", "alice"]]"#);
    }

    #[test]
    fn braces_in_the_url_and_in_headers_are_literal() {
        let encoder = encoder(|it| {
            it.url = "http://a/{topic}?{{x}".into();
            it.headers = vec![("X-A".into(), "{topic} {{ {x".into())];
        });
        let target = encoder.unwrap().target(&message("t", "")).unwrap();
        assert_eq!(target.url, "http://a/{topic}?{{x}");
        assert_eq!(target.headers["x-a"], "{topic} {{ {x");
    }

    #[test]
    fn settings_that_hide_refused_documents_are_errors() {
        for (format, url, expected) in [
            (BodyFormat::Lines, "http://a/b/_bulk?c", "needs body_format"),
            (
                BodyFormat::Elasticsearch,
                "http://a/_bulk?filter_path=took",
                "filter_path",
            ),
        ] {
            let error = encoder(|it| (it.body_format, it.url) = (format, url.into())).err();
            assert!(error.unwrap().contains(expected), "{url}");
        }
    }
}
