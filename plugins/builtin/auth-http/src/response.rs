//! Evaluation of the service's response.

use std::collections::BTreeMap;

use dunlin_emqx_logins::{Emqx, SUPERUSER};
use dunlin_sdk::{Denial, Grant, Outcome, Request, clock, http::Response, json};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::form;
use crate::verdict::{NO_DECISION, Verdict};

/// Convention for the decision in a response.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Responses {
    /// Status codes and bodies of services for several brokers.
    #[default]
    Auto,
    /// EMQX's convention. Status 204 accepts a client, and status 200 only with `result`.
    Emqx,
}

/// Result of a valid response.
pub struct Answer {
    pub outcome: Outcome,
    /// Whether the outcome also holds for other clients that cause the same request.
    pub is_cacheable: bool,
}

/// Response of the web service for an accepted client.
#[derive(Deserialize)]
struct ServiceResponse {
    /// User name. If it is missing, the claimed user name is accepted. `null` makes the client anonymous.
    #[serde(default, deserialize_with = "deserialize_present_field_as_some")]
    username: Option<Option<String>>,
    #[serde(default)]
    attributes: BTreeMap<String, Value>,
    rules: Option<Value>,
    /// Seconds until the client must authenticate again.
    ttl: Option<u32>,
}

impl Responses {
    /// Returns what a JSON request contains for a value that the client hasn't sent.
    pub fn missing_value(self) -> Value {
        match self {
            Self::Auto => Value::Null,
            // Services for EMQX have only seen strings. One that looks up an unknown user may get null for the password.
            Self::Emqx => "".into(),
        }
    }

    /// Decides about the client of `request`.
    ///
    /// # Errors
    /// If the response has no valid decision, or a field that can't be applied.
    pub fn evaluate(
        self,
        response: &Response,
        request: &Request,
        emqx: &Emqx,
    ) -> Result<Answer, String> {
        let mut fields = Map::new();
        let verdict = match (self, response.status) {
            // The broker only passes on an empty body if the service has announced its length.
            (Self::Auto, 200 | 201) if response.body.trim_ascii().is_empty() => Verdict::Allow,
            (Self::Auto, 200 | 201) => match Verdict::from_word(response.body.trim_ascii()) {
                Some(verdict) => verdict,
                None => {
                    fields = parse_fields(response).map_err(invalid)?;
                    Verdict::from_fields(&fields).map_err(invalid)?
                }
            },
            (Self::Auto, 204 | 404) => Verdict::Next,
            (Self::Auto, 401) => Verdict::Deny,
            (Self::Auto, 403) => return Ok(Outcome::Denied(Denial::NotAuthorized).into()),
            (Self::Emqx, 200) => {
                fields = parse_fields(response).map_err(invalid)?;
                Verdict::from_emqx_result(&fields)
            }
            (Self::Emqx, 204) => Verdict::Allow,
            (Self::Emqx, 201..500) => Verdict::Next,
            (_, status) => return Err(format!("the service responded with status {status}")),
        };
        Ok(match verdict {
            Verdict::Allow => Answer {
                is_cacheable: !emqx.depends_on_client_id(&fields),
                outcome: Outcome::Granted(grant(request, &fields, emqx).map_err(invalid)?),
            },
            // The broker looks at the status to tell an outage from a wrong password, and a cached outcome has none.
            Verdict::Next => Answer {
                outcome: Outcome::Next,
                is_cacheable: matches!(response.status, ..300 | 401),
            },
            Verdict::Deny => Outcome::Denied(Denial::BadCredentials).into(),
        })
    }
}

impl From<Outcome> for Answer {
    fn from(outcome: Outcome) -> Self {
        Answer {
            outcome,
            is_cacheable: true,
        }
    }
}

/// Parses a JSON object or a form. An empty body has no fields.
fn parse_fields(response: &Response) -> Result<Map<String, Value>, String> {
    let body = response.body.trim_ascii();
    if body.is_empty() {
        return Ok(Map::new());
    }
    let content_type = response.header("content-type").unwrap_or_default();
    // Some services copy the content type of the request, whatever they send.
    if content_type.starts_with(form::CONTENT_TYPE) && !body.starts_with(b"{") {
        let fields = form::parse(body)?;
        // Almost any text is a valid form, so only a decision shows that it is meant as one.
        if !fields.contains_key("result") {
            return Err("a form needs the field `result`".into());
        }
        return Ok(fields);
    }
    serde_json::from_slice(body).map_err(|error| format!("{NO_DECISION} ({error})"))
}

fn grant(request: &Request, fields: &Map<String, Value>, emqx: &Emqx) -> Result<Grant, String> {
    let details = ServiceResponse::deserialize(fields).map_err(|error| error.to_string())?;
    if details.attributes.contains_key(SUPERUSER) {
        return Err(format!(
            "`attributes` has `{SUPERUSER}`: send `is_superuser`, and set `emqx.superusers`"
        ));
    }
    let mut attributes = Vec::new();
    for (name, value) in &details.attributes {
        json::attribute(&mut attributes, name, value);
    }
    let ttl = details.ttl.map(|ttl| ttl.max(1));
    let until_expire_at = emqx.expires_in(fields, clock::wall())?;
    let mut grant = Grant {
        username: details.username.unwrap_or_else(|| request.username.clone()),
        attributes,
        expires_in: ttl.into_iter().chain(until_expire_at).min(),
        rules: details.rules.as_ref().map(json::rules).transpose()?,
        data: Vec::new(),
    };
    emqx.apply(fields, request, &mut grant)?;
    Ok(grant)
}

fn invalid(problem: impl std::fmt::Display) -> String {
    format!("invalid response from the service: {problem}")
}

/// Deserializes an existing field to `Some`, even if its value is `null`.
fn deserialize_present_field_as_some<'de, D>(json: D) -> Result<Option<Option<String>>, D::Error>
where
    D: serde::Deserializer<'de>,
{
    Option::deserialize(json).map(Some)
}
