//! Answers to messages that the broker doesn't publish.

use dunlin_codec::{Publish, Qos, ReasonCode};
use dunlin_session::{Acknowledgement, Failure};
use dunlin_topic::TopicName;

use crate::client::Client;
use crate::client::publish_refusal::RefusedMessage;
use crate::client::spans::{self, PublishResult};
use crate::close_reason::CloseReason;
use crate::worker::turn::Turn;

/// Received PUBLISH that the broker has neither acknowledged nor refused yet.
#[derive(Clone, Copy)]
pub(super) struct UnansweredPublish<'a> {
    /// Topic with the client's mount point.
    pub topic: TopicName<'a>,
    pub publish: &'a Publish<'a>,
    pub acknowledgement: Option<Acknowledgement>,
}

/// Answers a message that the client may not publish. Returns `Ok(false)`, because further messages on the topic must
/// be checked, too.
#[cold]
pub(super) fn refuse(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    refused: impl Into<RefusedMessage>,
    UnansweredPublish {
        topic,
        publish,
        acknowledgement,
    }: UnansweredPublish<'_>,
) -> Result<bool, CloseReason> {
    let refused = refused.into();
    let refusal = refused.refusal;
    client.report_refused(&turn.worker.counters, &refused, topic.as_str());
    if turn.worker.spans.is_some() {
        let result = PublishResult::Refused(refusal);
        spans::record_processed(turn.worker, client, topic.as_str(), publish, result);
    }
    client.trace_refused(turn, &refused, topic.as_str());
    let has_reason_codes = client.mqtt.version().has_reason_codes();
    if refusal.is_server_fault()
        && let Some(message) = refusal.cause()
        && publish.qos != Qos::AtMostOnce
        && !has_reason_codes
    {
        let failure = refusal.into_failure(message);
        return Err(close_without_ack(client, acknowledgement, failure));
    }
    if let Some(acknowledgement) = acknowledgement {
        // MQTT 3 has no reason code for a refused message, so the message is acknowledged but dropped.
        let reason = if has_reason_codes {
            refusal.reason()
        } else {
            ReasonCode::Success
        };
        match refused.reason_string(&client.permissions.access) {
            Some(cause) => client
                .mqtt
                .refuse_publish(acknowledgement, reason, cause, turn.out),
            None => client.mqtt.acknowledge(acknowledgement, reason, turn.out),
        }
    }
    Ok(false)
}

/// Ends the connection without acknowledging a PUBLISH. Its packet ID counts as unused, so that the client can send the
/// message again.
pub(super) fn close_without_ack(
    client: &mut Client,
    acknowledgement: Option<Acknowledgement>,
    failure: Failure,
) -> CloseReason {
    if let Some(acknowledgement) = acknowledgement {
        client.mqtt.defer(acknowledgement);
    }
    failure.into()
}
