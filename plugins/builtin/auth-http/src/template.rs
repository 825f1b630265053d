//! Templates for the request to the service.

use std::{borrow::Cow, collections::BTreeMap};

use dunlin_emqx_logins::find_placeholder;
use dunlin_sdk::{
    Request,
    certificate::{self, NameType},
    http, log,
};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::form;

/// Request body. Strings may contain placeholders such as `%{username}`.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Body {
    /// JSON value. A string that consists of a single placeholder can become `null` if the client didn't provide the
    /// value.
    Json(Value),
    /// Form fields (`application/x-www-form-urlencoded`).
    Form(BTreeMap<String, String>),
    /// Query parameters of a GET request, which has no body.
    Query(BTreeMap<String, String>),
}

impl Body {
    /// Checks that all placeholders are valid.
    ///
    /// # Errors
    /// Describes the first unknown placeholder.
    pub fn check(&self) -> Result<(), String> {
        match self {
            Body::Json(json) => check_json(json),
            Body::Form(fields) | Body::Query(fields) => {
                fields.values().try_for_each(|template| check(template))
            }
        }
    }

    /// Returns the request to the service, with all placeholders replaced. Returns `None` if a value is not valid
    /// UTF-8. `missing` replaces a JSON string that is a placeholder without a value.
    pub fn request(&self, url: &str, request: &Request, missing: &Value) -> Option<http::Request> {
        let url = fill_with(url, request, form::encode)?;
        Some(match self {
            Body::Json(json) => {
                let body = fill_json(json, request, missing)?.to_string();
                http::Request::post(url, "application/json", body)
            }
            Body::Form(fields) => {
                http::Request::post(url, form::CONTENT_TYPE, fill_form(fields, request)?)
            }
            Body::Query(fields) if fields.is_empty() => http::Request::get(url),
            Body::Query(fields) => {
                let separator = if url.contains('?') { '&' } else { '?' };
                http::Request::get(format!("{url}{separator}{}", fill_form(fields, request)?))
            }
        })
    }
}

/// Checks the placeholders of a URL.
///
/// # Errors
/// If a placeholder is unknown or precedes the query, where a client could choose the host or path.
pub fn check_url(url: &str) -> Result<(), String> {
    let (before_query, query) = url.split_once('?').unwrap_or((url, ""));
    if before_query.contains("%{") {
        return Err("`url` may only have placeholders after `?`".into());
    }
    warn_of_foreign_placeholder(before_query);
    check(query)
}

/// Logs a warning if the value of a header field seems to have a placeholder.
pub fn warn_of_placeholder_in_header(value: &str) {
    if find_placeholder(value).is_some() || value.contains("%{") {
        log::warn("a value in `headers` is sent as it is: move its placeholders into `body`");
    }
}

/// Logs a warning if a template has a placeholder of EMQX, which the service would get as text.
fn warn_of_foreign_placeholder(template: &str) {
    let Some(name) = find_placeholder(template) else {
        return;
    };
    // The template may be a secret, so the warning quotes only known names.
    let own = match name {
        "username" | "password" => name,
        "clientid" => "client_id",
        "peerhost" => "ip",
        "cert_common_name" => "common_name",
        "cert_subject" => "subject",
        _ => return log::warn("`${` in `body` or `url` is sent as text: write `%{NAME}`"),
    };
    log::warn(format!(
        "`${{{name}}}` is sent as text: write `%{{{own}}}`, in `body` or after the `?` of `url`"
    ));
}

fn fill_form(fields: &BTreeMap<String, String>, request: &Request) -> Option<String> {
    let mut filled = String::new();
    for (name, template) in fields {
        if !filled.is_empty() {
            filled.push('&');
        }
        form::encode(&mut filled, name);
        filled.push('=');
        form::encode(&mut filled, &fill(template, request)?);
    }
    Some(filled)
}

fn check_json(json: &Value) -> Result<(), String> {
    match json {
        Value::String(template) => check(template),
        Value::Array(values) => values.iter().try_for_each(check_json),
        Value::Object(fields) => fields.values().try_for_each(check_json),
        _ => Ok(()),
    }
}

fn check(template: &str) -> Result<(), String> {
    warn_of_foreign_placeholder(template);
    let empty_request = Request::default();
    for part in parts(template) {
        if let Part::Placeholder(name) = part
            && value(name, &empty_request).is_none()
        {
            return Err(format!("unknown placeholder %{{{name}}}"));
        }
    }
    Ok(())
}

fn fill_json(json: &Value, request: &Request, missing: &Value) -> Option<Value> {
    Some(match json {
        Value::String(template) => {
            let mut template_parts = parts(template);
            match (template_parts.next(), template_parts.next()) {
                (Some(Part::Placeholder(name)), None) => match value(name, request)? {
                    PlaceholderValue::Text(text) => Value::String(text.into_owned()),
                    PlaceholderValue::Missing => missing.clone(),
                    PlaceholderValue::NotUtf8 => return None,
                },
                _ => Value::String(fill(template, request)?),
            }
        }
        Value::Array(values) => {
            let values = values
                .iter()
                .map(|value| fill_json(value, request, missing));
            Value::Array(values.collect::<Option<_>>()?)
        }
        Value::Object(fields) => {
            let mut filled = Map::new();
            for (name, value) in fields {
                filled.insert(name.clone(), fill_json(value, request, missing)?);
            }
            Value::Object(filled)
        }
        other => other.clone(),
    })
}

fn fill(template: &str, request: &Request) -> Option<String> {
    fill_with(template, request, String::push_str)
}

/// Replaces the placeholders of a template, and adds their values with `append`.
fn fill_with(template: &str, request: &Request, append: fn(&mut String, &str)) -> Option<String> {
    let mut filled = String::new();
    for part in parts(template) {
        match part {
            Part::Text(text) => filled.push_str(text),
            Part::Placeholder(name) => match value(name, request)? {
                PlaceholderValue::Text(text) => append(&mut filled, &text),
                PlaceholderValue::Missing => {}
                PlaceholderValue::NotUtf8 => return None,
            },
        }
    }
    Some(filled)
}

enum Part<'a> {
    Text(&'a str),
    Placeholder(&'a str),
}

/// Splits a template into text and placeholders.
fn parts(template: &str) -> impl Iterator<Item = Part<'_>> {
    let mut rest = template;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        if let Some((name, after)) = rest
            .strip_prefix("%{")
            .and_then(|rest| rest.split_once('}'))
        {
            rest = after;
            return Some(Part::Placeholder(name));
        }
        // An unterminated `%{` is normal text.
        let from = if rest.starts_with("%{") { 2 } else { 0 };
        let end = rest[from..].find("%{").map_or(rest.len(), |end| from + end);
        let (text, after) = rest.split_at(end);
        rest = after;
        Some(Part::Text(text))
    })
}

enum PlaceholderValue<'a> {
    Text(Cow<'a, str>),
    NotUtf8,
    Missing,
}

/// Returns the value of a placeholder, or `None` if the placeholder is unknown.
fn value<'a>(name: &str, request: &'a Request) -> Option<PlaceholderValue<'a>> {
    let certificate = request.certificate.as_ref();
    let text = match name {
        "client_id" => Some(request.client_id.as_str()),
        "username" => request.username.as_deref(),
        "password" => match request.password.as_deref().map(str::from_utf8) {
            Some(Ok(password)) => Some(password),
            Some(Err(_)) => return Some(PlaceholderValue::NotUtf8),
            None => None,
        },
        "address" => request.address.as_deref(),
        "ip" => request.address.as_deref().and_then(without_port),
        "listener" => Some(request.listener.as_str()),
        "common_name" => certificate.and_then(|names| names.common_name.as_deref()),
        "subject" => certificate.map(|names| names.subject.as_str()),
        "fingerprint" => return Some(text_or_missing(certificate::fingerprint())),
        "san.dns" => return Some(only_alternative_name(NameType::Dns)),
        "san.email" => return Some(only_alternative_name(NameType::Email)),
        "san.uri" => return Some(only_alternative_name(NameType::Uri)),
        "san.ip" => return Some(only_alternative_name(NameType::Ip)),
        _ => request.user_property(name.strip_prefix("property.")?),
    };
    Some(text_or_missing(text))
}

fn text_or_missing<'a>(text: Option<impl Into<Cow<'a, str>>>) -> PlaceholderValue<'a> {
    match text {
        Some(text) => PlaceholderValue::Text(text.into()),
        None => PlaceholderValue::Missing,
    }
}

/// Returns the client certificate's alternative name of a type. If it has several, the value is missing, because their
/// order has no meaning.
fn only_alternative_name(name_type: NameType) -> PlaceholderValue<'static> {
    let mut names = certificate::alternative_names(name_type);
    text_or_missing(names.pop().filter(|_| names.is_empty()))
}

/// Returns the IP address in `1.2.3.4:5` or `[::1]:5`.
fn without_port(address: &str) -> Option<&str> {
    let (ip, _) = address.rsplit_once(':')?;
    Some(ip.trim_matches(['[', ']']))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn filled(body: Value, request: &Request) -> Option<String> {
        let body: Body = serde_json::from_value(body).unwrap();
        body.check().unwrap();
        body.request("https://auth.example/", request, &Value::Null)
            .map(|request| String::from_utf8(request.body).unwrap())
    }

    #[test]
    fn templates_insert_the_fingerprint_and_unambiguous_alternative_names() {
        let names = [
            (NameType::Uri, "spiffe://example.org/pump"),
            (NameType::Dns, "a.example"),
            (NameType::Dns, "b.example"),
        ];
        dunlin_sdk::mock::certificate(names, Some("0f"));
        let body = json!({"json": ["%{fingerprint}", "%{san.uri}", "%{san.dns}", "%{san.email}"]});
        assert_eq!(
            filled(body, &Request::new("c1")).unwrap(),
            r#"["0f","spiffe://example.org/pump",null,null]"#
        );
    }

    #[test]
    fn json_template_inserts_client_values() {
        let request = Request::new("c1").login("a\"b", "p").property("x", "y");
        let body = json!({"json": {
            "user": "%{username}", "who": ["%{client_id}@%{listener}"], "x": "%{property.x}",
            "address": "%{address}", "at": "%{address}!", "n": 1, "open": "50%{",
        }});
        assert_eq!(
            filled(body, &request).unwrap(),
            concat!(
                r#"{"address":null,"at":"!","n":1,"open":"50%{","user":"a\"b","#,
                r#""who":["c1@"],"x":"y"}"#
            )
        );
    }

    #[test]
    fn form_values_are_percent_encoded() {
        let request = Request::new("c").login("a&b=c d", "é%");
        let body = json!({"form": {"u": "%{username}", "p": "%{password}"}});
        let expected = "p=%C3%A9%25&u=a%26b%3Dc+d";
        assert_eq!(filled(body, &request).unwrap(), expected);
    }

    #[test]
    fn queries_are_percent_encoded() {
        let mut request = Request::new("c&d#").login("a b", "p");
        request.address = Some("[::1]:1883".into());
        let body = json!({"query": {"ip": "%{ip}", "u": "%{username}"}});
        let body: Body = serde_json::from_value(body).unwrap();
        for (url, expected) in [
            ("http://a/", "http://a/?ip=%3A%3A1&u=a+b"),
            (
                "http://a/?c=%{client_id}",
                "http://a/?c=c%26d%23&ip=%3A%3A1&u=a+b",
            ),
        ] {
            assert_eq!(check_url(url), Ok(()));
            let filled = body.request(url, &request, &Value::Null).unwrap();
            assert_eq!((&*filled.method, &*filled.url), ("GET", expected));
        }
        for url in [
            "http://%{username}/",
            "http://a/%{username}?x",
            "http://a/?%{x}",
        ] {
            assert!(check_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn client_values_are_not_expanded() {
        let request = Request::new("c").login("%{password}", "secret");
        let body = json!({"json": ["%{username}", "x%{username}"]});
        assert_eq!(
            filled(body, &request).unwrap(),
            r#"["%{password}","x%{password}"]"#
        );
    }

    #[test]
    fn non_utf8_password_is_an_error() {
        let request = Request::new("c").login("a", [0xff]);
        assert_eq!(filled(json!({"json": ["%{password}"]}), &request), None);
        assert_eq!(
            filled(json!({"form": {"p": "x%{password}"}}), &request),
            None
        );
        assert!(filled(json!({"json": ["%{username}"]}), &request).is_some());
    }

    #[test]
    fn unknown_placeholder_is_rejected() {
        for body in [
            json!({"json": {"a": ["%{user}"]}}),
            json!({"form": {"a": "%{pass}"}}),
        ] {
            let body: Body = serde_json::from_value(body).unwrap();
            assert!(body.check().unwrap_err().contains("unknown placeholder"));
        }
    }
}
