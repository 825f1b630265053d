//! Writes one message to the output of a turn.

use dunlin_net::Protocol;
use dunlin_session::{Delivery, SendOutcome};

use crate::client::{Client, spans};
use crate::output::Output;
use crate::worker::turn::Turn;

/// Encodes a message for the client, and records the delivery in the store and the metrics. The client must have send
/// quota.
#[inline(always)]
pub(super) fn write(
    client: &mut Client,
    output: &Output,
    turn: &mut Turn<'_, '_>,
    delivery: Delivery,
) -> SendOutcome {
    let bytes = delivery.message.payload().len() as u64;
    let span = match turn.worker.spans {
        Some(_) => spans::start_sending(turn.worker, client, &delivery),
        None => None,
    };
    let is_plain = matches!(client.protocol, Protocol::Tcp | Protocol::Unix);
    let stored = delivery.stored.then(|| delivery.clone());
    let router = &turn.worker.router;
    let now = router.time_for_delivery(&client.session, &delivery, turn.now.wall);
    let sent = output.write_message(&mut client.mqtt, turn, delivery, now, is_plain);
    if let Some(delivery) = stored {
        client.record_sent(turn, &sent, &delivery);
    }
    if let Some(span) = span {
        spans::finish_sending(turn.worker, *span, &sent);
    }
    if sent == SendOutcome::Sent {
        turn.messages.sent += 1;
        turn.messages.sent_bytes += bytes;
    }
    sent
}
