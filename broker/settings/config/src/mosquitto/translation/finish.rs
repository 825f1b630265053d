//! Completes the configuration after all lines of a mosquitto.conf were converted: adds Mosquitto's
//! defaults, and the listeners and bridges.

use super::Translation;
use super::listener::ListenerDraft;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::raw_config::RawConfig;
use crate::schema::tree::{Origin, Value};

/// Mosquitto's defaults that differ from Dunlin's, except those that lose acknowledged messages.
const DEFAULTS: &[(&str, Value)] = &[
    ("limits.packet_size", Value::Integer(268_435_460)),
    ("limits.inflight_messages", Value::Integer(20)),
    ("limits.receive_maximum", Value::Integer(20)),
    ("limits.topic_aliases", Value::Integer(10)),
    // Mosquitto 2.0 sends no topic aliases, so its users may have clients that can't resolve them.
    ("limits.outgoing_topic_aliases", Value::Integer(0)),
    // Mosquitto allows 200 slashes, which separate 201 levels.
    ("limits.topic_levels", Value::Integer(201)),
    ("limits.topic_length", Value::Integer(65_535)),
];

/// Returns the converted configuration. If the file defines no listener, the broker accepts only
/// local clients, on `ports` or else on port 1883.
pub fn finish(mut translation: Translation, ports: &[u16]) -> RawConfig {
    for (path, value) in DEFAULTS {
        translation.set_default(path, value.clone());
    }
    let unlimited = Value::Text("unlimited".into());
    // Whoever has limited Mosquitto's queues has chosen to drop messages beyond the limit.
    let has_queue_limit = ["limits.queued_messages", "limits.queued_bytes"]
        .into_iter()
        .filter_map(|path| translation.root.get_path(path))
        .any(|node| node.value != unlimited);
    if has_queue_limit {
        translation.set_default("limits.when_full", Value::Text("drop_new".into()));
    }
    // Dunlin's default for bytes would exclude messages that `max_queued_messages` allows.
    if translation
        .root
        .get_path("limits.queued_messages")
        .is_some()
    {
        translation.set_default("limits.queued_bytes", unlimited.clone());
    }
    translation.set_default("sessions.session_expiry_max", unlimited);
    let implicit = translation.listeners.is_empty() && !translation.default_listener.is_opened;
    translation.set_default("access.allow_anonymous", Value::Bool(implicit));
    for (index, mut draft) in take_listeners_to_open(&mut translation, ports)
        .into_iter()
        .enumerate()
    {
        if let Some(node) = &translation.retain_available {
            draft.set("retain_available", node.clone());
        }
        let (node, without_certificate) = draft.finish();
        if let Some(node) = without_certificate {
            let text = "is ignored: without certfile and keyfile this listener has no TLS";
            warn_at(&mut translation, node.origin, text);
        }
        translation.root.set(&format!("listeners.{index}"), node);
    }
    let mut index = 0;
    for draft in std::mem::take(&mut translation.bridges) {
        match draft.finish() {
            Ok(node) => {
                translation.root.set(&format!("bridges.{index}"), node);
                index += 1;
            }
            Err(error) => translation.errors.push(error),
        }
    }
    RawConfig {
        root: translation.root,
        errors: translation.errors,
        warnings: translation.warnings,
        files: Vec::new(),
        defines_listeners: !implicit,
        is_mosquitto_conf: true,
    }
}

/// Returns the listeners to open, including the default one if it is used.
fn take_listeners_to_open(translation: &mut Translation, ports: &[u16]) -> Vec<ListenerDraft> {
    let mut listeners = std::mem::take(&mut translation.listeners);
    let default = &translation.default_listener;
    if listeners.is_empty() && !default.is_opened {
        listeners = default.on_loopback(ports);
        if default.is_configured() {
            let text = "only clients on this machine can connect because no listener is configured; to \
                        accept others, add \"listener 1883\" above";
            warn_at(translation, default.first_origin(), text);
        }
    } else if default.is_configured() {
        listeners.push(default.clone());
    } else if !default.node.is_empty_table() {
        let text =
            "applies to the default listener, which is not used; move it below a listener line";
        warn_at(translation, default.first_origin(), text);
    }
    listeners
}

fn warn_at(translation: &mut Translation, origin: Origin, text: &str) {
    translation.warnings.push(Diagnostic::at(origin, text));
}
