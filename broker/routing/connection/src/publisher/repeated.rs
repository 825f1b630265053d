//! QoS 2 message that its client sends again after a crash of the broker.
//!
//! The store has the message, but may lack those that plugins have derived from it. They are therefore derived again.

use dunlin_codec::{Publish, ReasonCode};
use dunlin_router::Published;
use dunlin_session::Acknowledgement;
use dunlin_topic::TopicName;

use super::back_pressure::BackPressure;
use super::derived::DerivedMessages;
use super::derived_publish::DerivedPublish;
use crate::client::Client;
use crate::client::publish_refusal::PublishRefusal;
use crate::close_reason::CloseReason;
use crate::worker::turn::Turn;

/// Handles a retransmitted QoS 2 message: publishes the messages that plugins derive from it again, and then sends
/// PUBREC.
#[cold]
pub(super) fn republish_derived_messages_and_acknowledge(
    back_pressure: &mut BackPressure,
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    topic: &str,
    publish: &Publish<'_>,
    pubrec: Acknowledgement,
) -> Result<(), CloseReason> {
    match derive_messages_with_plugins(client, turn, topic, publish) {
        Ok(Some(derived)) => {
            let (mut original, pubrec) = (Published::default(), client.mqtt.defer(pubrec));
            original.matched = 1;
            back_pressure.publish_derived(
                client,
                turn,
                DerivedPublish::new(original, publish.qos, Some(pubrec), derived),
            );
        }
        // Deriving messages from this retransmission has failed through the broker's fault. PUBREC can't report an
        // error, because the first transmission was accepted. Close the connection instead, so that the client
        // retransmits once more and the derived messages aren't lost.
        Err(refusal)
            if refusal.is_server_fault()
                && let Some(cause) = refusal.cause() =>
        {
            return Err(refusal.into_failure(cause).into());
        }
        Ok(None) | Err(_) => client
            .mqtt
            .acknowledge(pubrec, ReasonCode::Success, turn.out),
    }
    Ok(())
}

fn derive_messages_with_plugins(
    client: &mut Client,
    turn: &Turn<'_, '_>,
    topic: &str,
    publish: &Publish<'_>,
) -> Result<Option<DerivedMessages>, PublishRefusal> {
    if client.is_node() || client.permissions.access.filters().is_empty() {
        return Ok(None);
    }
    let name = client.mqtt.options().mount_point.add_prefix(topic);
    let Ok(topic) = TopicName::new_bounded(&name, usize::MAX) else {
        return Ok(None);
    };
    // Charge and check the retransmission like a new message, because only its packet ID is known to match the first
    // transmission, and its content may differ.
    client.rates.charge_messages(1, turn.now.monotonic);
    client.check_publish(turn, topic, false, publish)?;
    let changed = client
        .apply_filters(turn, topic, publish)
        .map_err(|it| it.refusal)?;
    Ok(changed.and_then(|it| {
        DerivedMessages::new(it.derived, publish.properties, turn.worker, turn.now.wall)
    }))
}
