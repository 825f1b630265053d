//! Delivery of a burst: messages with QoS 0 that share one entry in the queue.

use dunlin_session::{Delivery, write_burst};

use super::Subscriber;
use crate::client::Client;
use crate::output::Output;
use crate::worker::turn::Turn;

impl Subscriber {
    /// Sends a burst, a run of consecutive messages on one topic, in one step. Returns `false`, and sends nothing, if
    /// the messages must be sent one by one.
    #[inline]
    pub(super) fn send_burst(
        &self,
        client: &mut Client,
        output: &Output,
        turn: &mut Turn<'_, '_>,
        delivery: &Delivery,
    ) -> bool {
        let Some(burst) = delivery.message.burst() else {
            return false;
        };
        let mount_point = &client.mqtt.options().mount_point;
        let is_sent = !delivery.unchecked
            && mount_point.contains(delivery.message.topic_bytes())
            && !output.is_waiting(turn)
            && write_burst(&mut client.mqtt, turn.now.wall, delivery, burst, turn.out);
        if is_sent {
            turn.messages.sent += burst.count as u64;
            turn.messages.sent_bytes += burst.payload_bytes as u64;
            self.measure(turn.worker, client.kind, delivery);
        }
        is_sent
    }
}
