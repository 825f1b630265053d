//! Conversion of plugin answers to JSON.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use crate::{
    Answer, Denial, Effect, Grant, Mapped, Outcome, Permission, Rule, Verdict, bridge::Message,
    mock::Published,
};

pub(super) fn outcome(outcome: &Outcome) -> Value {
    match outcome {
        Outcome::Granted(granted) => json!({"granted": grant(granted)}),
        Outcome::Denied(Denial::BadCredentials) => json!({"denied": "bad-credentials"}),
        Outcome::Denied(Denial::NotAuthorized) => json!({"denied": "not-authorized"}),
        Outcome::Denied(Denial::BadMethod) => json!({"denied": "bad-method"}),
        Outcome::Denied(Denial::Unavailable(reason)) => {
            json!({"denied": "unavailable", "what": reason})
        }
        Outcome::Next => json!({"next": true}),
        Outcome::Continue(step) => json!({"continue": {
            "data": bytes(&step.data),
            "state": bytes(&step.state),
        }}),
    }
}

fn grant(grant: &Grant) -> Value {
    json!({
        "username": grant.username,
        "attributes": grant.attributes,
        "expires_in": grant.expires_in,
        "rules": grant.rules.as_ref().map(|rules| rules.iter().map(rule).collect::<Value>()),
        "data": bytes(&grant.data),
    })
}

fn rule(rule: &Rule) -> Value {
    let permission = match rule.permission {
        Permission::Deny => "deny",
        Permission::Read => "read",
        Permission::Write => "write",
        Permission::ReadWrite => "read-write",
    };
    json!({"permission": permission, "filter": rule.filter})
}

pub(super) fn answer(answer: &Answer) -> Value {
    let effect = match answer.effect {
        Effect::Allow => "allow",
        Effect::Deny => "deny",
        Effect::Next => "next",
    };
    json!({"effect": effect, "ttl_ms": answer.ttl_ms, "scope": answer.scope})
}

pub(super) fn verdict(verdict: &Verdict) -> Value {
    match verdict {
        Verdict::Pass => json!("pass"),
        Verdict::Drop(reason) => json!({"drop": reason}),
        Verdict::Replace(replacement) => json!({"replace": {
            "topic": replacement.topic,
            "payload": replacement.payload.as_deref().map(bytes),
            "user_properties": replacement.user_properties,
            "content_type": replacement.content_type,
        }}),
    }
}

/// Formats a message that a filter plugin has derived.
pub fn derived(topic: &str, payload: &[u8], qos: u8, retain: bool) -> Value {
    json!({"topic": topic, "payload": bytes(payload), "qos": qos, "retain": retain})
}

/// Formats the verdict of a filter plugin with the messages that it has derived.
pub(super) fn with_derived(answer: &Verdict, messages: &[Published]) -> Value {
    let mut json = match answer {
        Verdict::Pass if !messages.is_empty() => verdict(&Verdict::Replace(Default::default())),
        Verdict::Replace(_) if !messages.is_empty() => verdict(answer),
        _ => return verdict(answer),
    };
    let message = |it: &Published| derived(&it.topic, &it.payload, it.qos as u8, it.retain);
    json["derived"] = messages.iter().map(message).collect();
    json
}

/// Checks that the indexes returned by a bridge plugin are valid.
pub(super) fn check_indices(mapped: &[Mapped], batch: usize) -> Result<(), String> {
    let mut next = 0;
    for one in mapped {
        let (Mapped::Pass(index) | Mapped::Replace(index, _)) = one else {
            continue;
        };
        let index = *index as usize;
        if index < next || index >= batch {
            return Err(format!(
                "index {index} is out of range or not in ascending order"
            ));
        }
        next = index + 1;
    }
    Ok(())
}

pub(super) fn mapped(mapped: &Result<Vec<Mapped>, String>) -> Value {
    let one = |mapped: &Mapped| match mapped {
        Mapped::Pass(origin) => json!({"pass": origin}),
        Mapped::Replace(origin, message) => {
            json!({"replace": {"origin": origin, "message": message_json(message)}})
        }
        Mapped::Add(message) => json!({"add": message_json(message)}),
    };
    match mapped {
        Ok(mapped) => mapped.iter().map(one).collect(),
        Err(error) => json!({"error": error}),
    }
}

pub(super) fn message_json(message: &Message) -> Value {
    json!({
        "topic": message.topic,
        "payload": bytes(&message.payload),
        "qos": message.qos as u8,
        "retain": message.retain,
        "expires_in": message.expires_in,
        "text": message.text,
        "content_type": message.content_type,
        "response_topic": message.response_topic,
        "correlation_data": message.correlation_data.as_deref().map(bytes),
        "user_properties": message.user_properties,
    })
}

/// Formats binary data as a string if it is valid UTF-8, otherwise as base64.
pub fn bytes(bytes: &[u8]) -> Value {
    match str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({"base64": BASE64_STANDARD.encode(bytes)}),
    }
}
