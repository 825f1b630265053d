//! Topics below `$CONTROL/`, on which Mosquitto's plugins receive commands. The commands contain passwords, so they are
//! neither routed nor shown.

/// Cause for refusing a message or subscription below `$CONTROL/`.
pub const CONTROL_TOPIC_REFUSAL: &str =
    "Mosquitto's $CONTROL/ commands are not supported; use `dunlin users` and `dunlin acl`";

/// Returns whether a topic or topic filter is below `$CONTROL/`. It must not contain the listener's mount point.
#[inline]
pub fn is_control_topic(topic: &str) -> bool {
    topic.starts_with("$CONTROL/")
}
