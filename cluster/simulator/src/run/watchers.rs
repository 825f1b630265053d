//! Persistent subscribers that receive the messages and wills of all devices.

use std::time::Duration;

use dunlin_codec::Qos;

use crate::client::{Client, ClientEvent, SavedSession};
use crate::incidents::MachineIndex;
use crate::run::world::{WATCHER_COUNT, World};
use crate::time::SimTime;
use crate::violation::Violation;

/// Filter for the topics of all devices. It starts with `$`, so the filter `#` of other clients doesn't match them.
const FILTER: &str = "$device/#";

/// Time between the end of a watcher's connection and its next attempt.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Watchers([Watcher; WATCHER_COUNT]);

#[derive(Default)]
struct Watcher {
    connection: Option<(MachineIndex, Client)>,
    /// State of the session while there is no connection.
    saved_session: SavedSession,
    offline_until: SimTime,
    is_subscribed: bool,
}

impl Watchers {
    pub fn are_subscribed(&self) -> bool {
        self.0.iter().all(|watcher| watcher.is_subscribed)
    }

    /// Connects the watchers that are offline, each to a random node.
    pub fn reconnect(&mut self, world: &mut World) {
        for (index, watcher) in self.0.iter_mut().enumerate() {
            if watcher.connection.is_none()
                && watcher.offline_until <= world.cluster.now
                && let Some(node) = world.random_ready_machine()
                && let Some(process) = &world.cluster.nodes[node].process
            {
                let client_id = format!("watcher-{index}");
                let cluster = &world.cluster;
                cluster.log(|| format!("{client_id} connects to node {node}"));
                let saved = Some(std::mem::take(&mut watcher.saved_session));
                let client =
                    Client::connect(client_id, saved, None, process.now(), process.accept());
                watcher.connection = Some((node, client));
            }
        }
    }

    /// Sends and receives the packets of all watchers. Returns whether there were any.
    pub fn poll(&mut self, world: &mut World) -> Result<bool, Violation> {
        let mut has_progress = false;
        for (index, watcher) in self.0.iter_mut().enumerate() {
            let Some((node, client)) = &mut watcher.connection else {
                continue;
            };
            let mut events = Vec::new();
            has_progress |= world.poll_client(*node, client, &mut events);
            for event in &events {
                let client_id = format!("watcher-{index}");
                world.record_and_check_client_event(
                    format_args!("{client_id}"),
                    &client_id,
                    true,
                    *node,
                    event,
                )?;
                match *event {
                    ClientEvent::Connected { .. } if !watcher.is_subscribed => {
                        if let Some(process) = &world.cluster.nodes[*node].process {
                            client.subscribe(process.now(), FILTER, Qos::ExactlyOnce);
                        }
                    }
                    ClientEvent::Subscribed { granted, .. } => {
                        watcher.is_subscribed = granted;
                        world.watchers_subscribed_at[index] = if granted {
                            world.cluster.now
                        } else {
                            SimTime::MAX
                        };
                    }
                    ClientEvent::Message { number, .. } => {
                        world.devices.received(index, number, world.cluster.now)?;
                    }
                    _ => {}
                }
            }
            if events.contains(&ClientEvent::Closed)
                && let Some((_, client)) = watcher.connection.take()
            {
                (watcher.saved_session, _) = client.disconnect();
                watcher.offline_until = world.cluster.now + RECONNECT_DELAY;
            }
        }
        Ok(has_progress)
    }

    /// Returns which watcher still waits for the cluster after a recovery, or `None` if there is none.
    pub fn reason_not_yet_recovered(&self) -> Option<String> {
        let index = self.0.iter().position(|watcher| {
            let connection = watcher.connection.as_ref();
            !watcher.is_subscribed || connection.is_none_or(|(_, client)| !client.is_connected())
        })?;
        Some(format!("watcher-{index} is not connected and subscribed"))
    }
}
