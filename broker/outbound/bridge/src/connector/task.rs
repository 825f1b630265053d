//! Drives both directions of a connector, which share one connection to the local broker.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use dunlin_time::{Monotonic, Now};
use tokio::sync::watch;

use super::plugin::{ConnectorPlugin, PolledMessage, Role};
use super::publisher::Publisher;
use super::receiver::Receiver;
use super::runner::{Health, Runner};
use super::sender::{Sender, SenderEvent};
use super::thread::Reply;
use crate::batches::settings::BatchSettings;
use crate::batches::source::BatchSource;
use crate::client::link::LinkEvent;
use crate::session::acknowledgements::Acknowledgements;
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::kind::LogEvent;
use crate::system::life_cycle::{Context, GaveUp, Task};
use crate::topics::Topics;

/// Interval at which a connector checks whether its node has regained its lease in the cluster, so that the connector
/// may call its plugin again.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a running connector.
pub(super) struct ConnectorTask {
    context: Context,
    source: BatchSource,
    sender: Option<Sender>,
    receiver: Option<Receiver>,
    plugins: watch::Receiver<Arc<dyn ConnectorPlugin>>,
    is_stopping: bool,
}

/// Event that a [`ConnectorTask`] waits for.
pub(super) enum ConnectorEvent {
    Local(LinkEvent),
    Sender(SenderEvent),
    Receiver(Reply<Vec<PolledMessage>>),
    PluginReplaced,
}

impl ConnectorTask {
    pub fn new(
        context: Context,
        settings: BatchSettings,
        outgoing: Topics,
        incoming: Option<Topics>,
        mut plugins: watch::Receiver<Arc<dyn ConnectorPlugin>>,
    ) -> Self {
        let plugin = plugins.borrow_and_update().clone();
        let sender = (!settings.topics.is_empty()).then(|| {
            let runner = Runner::new(&context, Role::Send, plugin.clone(), settings.restart);
            Sender::new(&context, runner)
        });
        let receiver = incoming.map(|topics| {
            let runner = Runner::new(&context, Role::Receive, plugin, settings.restart);
            Receiver::new(runner, Publisher::new(&context, topics), &settings)
        });
        ConnectorTask {
            source: BatchSource::new(&context, settings, outgoing),
            context,
            sender,
            receiver,
            plugins,
            is_stopping: false,
        }
    }

    fn on_local_event(&mut self, now: Now, event: LinkEvent) {
        let mut publisher = self.receiver.as_mut().map(|it| &mut it.publisher);
        if let LinkEvent::Connected(established) = &event {
            // In a resumed session, the broker resends all unacknowledged messages. Discard the queued copies, so that
            // the messages stay in their original order.
            if established.resumed {
                self.source.discard_queued();
            }
            if let Some(publisher) = &mut publisher {
                publisher.on_connected(now.monotonic, established);
            }
        }
        let ahead = self.sender.as_ref().map_or(0, Sender::batch_bytes);
        let is_purged = self.source.on_event(now, event, ahead, |id, reason| {
            if let Some(publisher) = &mut publisher {
                publisher.on_ack(now.monotonic, id, reason);
            }
        });
        if let Some(sender) = self.sender.as_mut().filter(|_| is_purged) {
            sender.on_purged(&mut self.source);
        }
    }

    fn on_plugin_replaced(&mut self, now: Now) {
        let plugin = self.plugins.borrow_and_update().clone();
        if let Some(sender) = &mut self.sender {
            sender.runner.set_replacement(now.monotonic, plugin.clone());
        }
        if let Some(receiver) = &mut self.receiver {
            receiver.runner.set_replacement(now.monotonic, plugin);
        }
    }

    /// Reports the connector as connected if all of its directions work.
    fn update_status(&mut self) {
        let (status, sender, receiver) = (&self.context.status, &self.sender, &self.receiver);
        let sending = sender.as_ref().map(|it| it.runner.health());
        let receiving = receiver.as_ref().map(Receiver::health);
        let works = |health: Option<Health>| health.is_none_or(|it| it == Health::Working);
        if !works(sending) || !works(receiving) || !self.source.local.is_up() {
            status.set_disconnected();
        } else if status.set_connected() {
            let server = &self.plugins.borrow().address();
            self.context.id.log(&LogEvent::Delivering { server });
        }
        let published = receiver.as_ref().map_or(0, |it| it.publisher.in_flight());
        status.set_in_flight(sender.as_ref().map_or(0, Sender::in_flight) + published);
        self.source.update_qos_0_admission(!works(sending));
    }
}

impl Task for ConnectorTask {
    type Event = ConnectorEvent;

    fn run_due_work_and_get_max_wait(&mut self, now: Now) -> Duration {
        let (source, is_stopping) = (&mut self.source, self.is_stopping);
        source.keep_alive_or_reconnect_to_local_broker(now, is_stopping);
        // Calls the plugin only while the local broker is connected and this node has its cluster lease. Otherwise,
        // another node may already run the connector.
        let may_call = source.local.is_up() && self.context.broker.may_serve();
        let is_paused = source.local.is_up() && !may_call;
        let mut times = [None; 5];
        times[0] = is_paused.then(|| now.monotonic + LEASE_CHECK_INTERVAL);
        if let Some(sender) = &mut self.sender {
            sender.acknowledge(now, source);
            times[1] = sender.advance(now, source, may_call, is_stopping);
            // Acknowledges again, because creating a batch may have dropped expired or filtered messages.
            sender.acknowledge(now, source);
            times[2] = sender.deadline(now.monotonic);
        }
        if let Some(receiver) = &mut self.receiver {
            times[3] = receiver.advance(now, source.local.connection(), may_call, is_stopping);
            times[4] = receiver.runner.deadline(now.monotonic);
        }
        self.update_status();
        self.source.max_wait(now, times)
    }

    async fn next_event(&mut self) -> ConnectorEvent {
        let sender = async {
            match &mut self.sender {
                Some(sender) => sender.next_event().await,
                None => pending().await,
            }
        };
        let receiver = async {
            match &mut self.receiver {
                Some(receiver) => receiver.runner.reply().await,
                None => pending().await,
            }
        };
        tokio::select! {
            event = self.source.local.next_event() => ConnectorEvent::Local(event),
            event = sender => ConnectorEvent::Sender(event),
            reply = receiver => ConnectorEvent::Receiver(reply),
            Ok(()) = self.plugins.changed() => ConnectorEvent::PluginReplaced,
        }
    }

    fn on_event(&mut self, now: Now, event: ConnectorEvent) -> Result<(), GaveUp> {
        match (event, &mut self.sender, &mut self.receiver) {
            (ConnectorEvent::Local(event), ..) => self.on_local_event(now, event),
            (ConnectorEvent::PluginReplaced, ..) => self.on_plugin_replaced(now),
            (ConnectorEvent::Sender(event), Some(sender), _) => {
                sender.on_event(now.monotonic, event, &mut self.source);
            }
            (ConnectorEvent::Receiver(reply), _, Some(receiver)) => {
                receiver.on_reply(now.monotonic, reply);
            }
            _ => debug_assert!(false, "only directions that exist have events"),
        }
        Ok(())
    }

    fn taken_messages(&self) -> &Acknowledgements {
        &self.source.intake.acknowledgements
    }

    fn message_blocking_delivery(&self, _: Monotonic) -> Option<BlockingMessage> {
        let sent = self
            .sender
            .as_ref()
            .and_then(Sender::message_blocking_delivery)
            .cloned();
        sent.or_else(|| self.source.intake.message_blocking_delivery())
            .or_else(|| {
                self.receiver
                    .as_ref()?
                    .publisher
                    .message_blocking_delivery()
            })
    }

    fn skip_message_blocking_delivery(&mut self, now: Now) -> Option<SkipOutcome> {
        if self
            .sender
            .as_mut()
            .is_some_and(Sender::start_search_for_message_to_skip)
        {
            return None;
        }
        let skipped = self
            .source
            .intake
            .skip_message_blocking_delivery(now.monotonic);
        match (skipped, &mut self.receiver) {
            (None, Some(receiver)) => receiver
                .publisher
                .skip_message_blocking_delivery(now.monotonic),
            (skipped, _) => skipped.or(Some(SkipOutcome::NotBlocked)),
        }
    }

    fn start_draining(&mut self) {
        self.is_stopping = true;
        if let Some(sender) = &mut self.sender {
            sender.runner.reset_delay();
        }
        if let Some(receiver) = &mut self.receiver {
            receiver.runner.reset_delay();
        }
    }

    fn is_drained(&self) -> bool {
        let has_work = self.sender.as_ref().is_some_and(Sender::has_batch)
            || self
                .receiver
                .as_ref()
                .is_some_and(Receiver::has_uncommitted)
            || self.source.has_dead_letters();
        !has_work || !self.source.local.is_up()
    }

    async fn disconnect(mut self) {
        if let Some(sender) = &mut self.sender {
            sender.runner.end_thread();
            sender.abandon_batch(&mut self.source);
        }
        if let Some(receiver) = &mut self.receiver {
            receiver.runner.end_thread();
        }
        self.source.disconnect().await;
        if let Some(sender) = &mut self.sender {
            sender.runner.wait_until_closed().await;
        }
        if let Some(receiver) = &mut self.receiver {
            receiver.runner.wait_until_closed().await;
        }
        self.context.status.set_in_flight(0);
        self.context.status.set_disconnected();
        self.context.id.log(&LogEvent::Stopped);
    }
}
