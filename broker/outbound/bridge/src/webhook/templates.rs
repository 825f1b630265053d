//! Templates for the path, headers and body of webhook requests.

use dunlin_codec::{Properties, Qos};
use dunlin_http_client::http::header::{HeaderName, HeaderValue};
use dunlin_sdk::template::{self, Escape, Fields, Input, ParseError, Segment, Template};
use serde::de::IgnoredAny;

use super::settings::{BodyFormat, WebhookSettings};
use super::target::{self, Target};
use crate::system::mapper::TransitMessage;

/// Validated templates of a webhook.
///
/// Errors don't quote the text of path and header templates, because it may be secret.
pub(crate) struct Templates {
    /// Start of the URL, and the template for its rest.
    path: Option<(String, Template)>,
    headers: Vec<(HeaderName, Template)>,
    body: Option<(Template, Escape)>,
}

impl Templates {
    /// Parses the templates, and checks that they fit the other settings.
    ///
    /// # Errors
    /// A template is invalid.
    pub fn new(settings: &WebhookSettings) -> Result<Self, String> {
        let path = settings.path_template.as_deref();
        let path = path.map(|text| path_template(&settings.url, text));
        let body = body_template(settings.body_template.as_deref(), settings.body_format);
        Ok(Templates {
            path: path
                .transpose()
                .map_err(with_setting_name("path_template"))?,
            headers: header_templates(settings)?,
            body: body.map_err(with_setting_name("body_template"))?,
        })
    }

    /// Returns whether the URL or the headers depend on the message.
    pub fn url_or_headers_depend_on_message(&self) -> bool {
        self.path.is_some() || !self.headers.is_empty()
    }

    /// Returns whether there is a template for the body.
    pub fn has_body(&self) -> bool {
        self.body.is_some()
    }

    /// Returns the URL and headers for a message.
    ///
    /// # Errors
    /// The message doesn't fit a template.
    pub fn target(&self, base: &Target, input: &Input<'_>) -> Result<Target, String> {
        let mut target = base.clone();
        if let Some((start, template)) = &self.path {
            let mut url = start.clone().into_bytes();
            let rendered = template.render(input, Escape::Url, &mut url);
            rendered.map_err(with_setting_name("path_template"))?;
            let url = target::parse(&String::from_utf8_lossy(&url));
            target.url = url.map_err(with_setting_name("path_template"))?;
        }
        for (name, template) in &self.headers {
            let mut value = Vec::new();
            let rendered = template.render(input, Escape::Header, &mut value);
            rendered.map_err(|error| format!("header_templates.{name}: {error}"))?;
            let value = HeaderValue::from_bytes(&value);
            let value = value.map_err(|error| format!("header_templates.{name}: {error}"))?;
            target.headers.insert(name, value);
        }
        Ok(target)
    }

    /// Appends a message's part of the body, if there is a template for it.
    ///
    /// # Errors
    /// The message doesn't fit the template.
    pub fn append_body(&self, input: &Input<'_>, body: &mut Vec<u8>) -> Result<(), String> {
        let Some((template, escape)) = &self.body else {
            return Ok(());
        };
        let rendered = template.render(input, *escape, body);
        rendered.map_err(with_setting_name("body_template"))
    }
}

/// Builds the values that templates can use from `message`, and passes them to `render`.
pub(crate) fn with_input<T>(message: &TransitMessage, render: impl FnOnce(&Input<'_>) -> T) -> T {
    let properties = message.properties.as_properties();
    let user_properties = UserProperties(properties);
    let input = Input::from(Fields {
        topic: &message.topic,
        payload: &message.payload,
        qos: match message.qos {
            Qos::AtMostOnce => dunlin_sdk::Qos::AtMostOnce,
            Qos::AtLeastOnce => dunlin_sdk::Qos::AtLeastOnce,
            Qos::ExactlyOnce => dunlin_sdk::Qos::ExactlyOnce,
        },
        retain: message.retain,
        timestamp_ms: Some(message.timestamp),
        content_type: properties.content_type(),
        response_topic: properties.response_topic(),
        correlation_data: properties.correlation_data(),
        user_properties: Some(&user_properties),
    });
    let input = input.with_lazy_birth(message.birth.as_ref());
    render(&input.with_metadata(
        message.id.as_deref(),
        message.client_id.as_deref(),
        message.user_name.as_deref(),
    ))
}

struct UserProperties<'m>(Properties<'m>);

impl template::Properties for UserProperties<'_> {
    fn first_value(&self, name: &str) -> Option<&str> {
        let mut properties = self.0.user_properties();
        properties.find_map(|(other, value)| (other == name).then_some(value))
    }
}

/// Returns a function that prefixes an error with the name of its setting.
fn with_setting_name<E: std::fmt::Display>(setting: &str) -> impl FnOnce(E) -> String {
    move |error| format!("{setting}: {error}")
}

fn parse(text: &str, escape: Escape) -> Result<Template, ParseError> {
    let template = Template::parse(text)?;
    template.check(escape)?;
    Ok(template)
}

/// Returns the text of a template with `0` in place of each placeholder, to check that its result can be valid.
fn sample_output(text: &str) -> String {
    let segments = template::split(text).unwrap_or_default().into_iter();
    let texts = segments.map(|segment| match segment {
        Segment::Literal(text) => text,
        Segment::Placeholder(_) => "0".into(),
    });
    texts.collect()
}

/// Parses the template that is appended to `url`. The template must start with a delimiter such as `/`, so that it
/// can't change the host or port.
fn path_template(url: &str, text: &str) -> Result<(String, Template), String> {
    let template = parse(text, Escape::Url).map_err(|error| error.summary())?;
    let start = match (text.chars().next(), url.contains('?')) {
        _ if url.contains('#') => return Err("cannot be appended to a url with a #".into()),
        (Some('/'), false) => url.trim_suffix('/'),
        (Some('?'), false) | (Some('&'), true) => url,
        (_, false) => {
            return Err("must begin with / or ?, because it is appended to the url".into());
        }
        (_, true) => return Err("must begin with &, because the url has a query".into()),
    };
    target::parse(&format!("{start}{}", sample_output(text)))?;
    Ok((start.to_owned(), template))
}

fn header_templates(settings: &WebhookSettings) -> Result<Vec<(HeaderName, Template)>, String> {
    let mut templates: Vec<(HeaderName, Template)> = Vec::new();
    target::check_header_count(settings.headers.len() + settings.header_templates.len())?;
    for (text_name, text) in &settings.header_templates {
        let name = target::header_name(text_name).map_err(with_setting_name("header_templates"))?;
        let mut constants = settings.headers.iter();
        if constants.any(|(other, _)| name == other.as_str())
            || templates.iter().any(|(other, _)| name == other)
        {
            return Err(format!("header_templates: the header {name} is set twice"));
        }
        let template = parse(text, Escape::Header)
            .map_err(|error| format!("header_templates.{text_name}: {}", error.summary()))?;
        templates.push((name, template));
    }
    Ok(templates)
}

fn body_template(
    text: Option<&str>,
    format: BodyFormat,
) -> Result<Option<(Template, Escape)>, String> {
    let text = match (text, format) {
        (Some(text), BodyFormat::Raw) => {
            return Ok(Some((Template::parse(text)?, Escape::None)));
        }
        (Some(text), _) => text.trim_end(),
        (None, BodyFormat::Raw | BodyFormat::Elasticsearch) => {
            return Err("is missing, but this body_format needs it".into());
        }
        (None, _) => return Ok(None),
    };
    let template = parse(text, Escape::Json)?;
    let sample = sample_output(text);
    let is_value = |json: &str| serde_json::from_str::<IgnoredAny>(json).is_ok();
    let (is_valid, expected) = match format {
        BodyFormat::Lines => (sample.lines().all(is_value), "one JSON value on each line"),
        BodyFormat::Elasticsearch => (
            sample.lines().all(is_value) && sample.lines().count() == 2,
            "two lines of JSON: the action and the document",
        ),
        _ => (is_value(&sample), "exactly one JSON value"),
    };
    if !is_valid {
        return Err(format!("this body_format needs {expected}"));
    }
    Ok(Some((template, Escape::Json)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(change: impl FnOnce(&mut WebhookSettings)) -> String {
        let mut settings = WebhookSettings {
            url: "http://a/hunter2".into(),
            headers: vec![("Authorization".into(), "hunter2 {".into())],
            ..WebhookSettings::default()
        };
        change(&mut settings);
        let error = Templates::new(&settings).err().expect("an error");
        assert!(!error.contains("hunter2"), "{error}");
        error
    }

    #[test]
    fn paths_cannot_change_the_server() {
        for (url, path, expected) in [
            ("http://a", ".{topic}/", "must begin with / or ?"),
            ("http://a", ":{topic}", "must begin with / or ?"),
            ("http://a", "{topic}", "must begin with / or ?"),
            ("http://a", "&a={topic}", "must begin with / or ?"),
            ("http://a?b", "/{topic}", "must begin with &"),
            ("http://a/#b", "/{topic}", "with a #"),
            ("http://a", "/hunter2/{topi}", "at column 11"),
            (
                "http://a",
                "/hunter2 {topic}",
                "percent-encoded at column 9",
            ),
            ("http://a", "/hunter2/<{topic}", "path_template: the url"),
        ] {
            let error = error(|it| (it.url, it.path_template) = (url.into(), Some(path.into())));
            assert!(error.contains(expected), "{path}: {error}");
        }
    }

    #[test]
    fn invalid_headers_are_explained() {
        for (name, text, expected) in [
            ("Host", "{topic}", "cannot be configured"),
            ("authorization", "{topic}", "is set twice"),
            ("X-A", "hunter2\n", "control characters at column 8"),
            ("X-A", "hunter2 {topic", "X-A: expected `}` at column 15"),
        ] {
            let error = error(|it| it.header_templates = vec![(name.into(), text.into())]);
            assert!(error.contains(expected), "{name}: {error}");
        }
    }

    #[test]
    fn bodies_must_fit_their_format() {
        for (format, text, expected) in [
            (BodyFormat::Array, Some("{\"a\" {topic}}"), "at column 6"),
            (BodyFormat::Array, Some("{} {}"), "exactly one JSON value"),
            (BodyFormat::Lines, Some("{\n\"a\": 1}"), "on each line"),
            (BodyFormat::Elasticsearch, Some("{payload}"), "two lines"),
            (BodyFormat::Elasticsearch, None, "is missing"),
            (BodyFormat::Raw, None, "is missing"),
        ] {
            let error =
                error(|it| (it.body_format, it.body_template) = (format, text.map(Into::into)));
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
