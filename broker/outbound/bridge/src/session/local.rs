//! Session of a remote system on the local broker, whose queue stores messages until the remote system accepts them.

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{ReasonCode, RetainHandling};
use dunlin_net::client::ReadWrite;
use dunlin_time::{Clock, Monotonic, Now};

use super::qos_0::Qos0Admission;
use crate::backoff::RestartDelay;
use crate::client::connection::Connection;
use crate::client::error::{ConnectionError, ConnectionFailure};
use crate::client::handshake::Handshake;
use crate::client::link::{Link, LinkEvent};
use crate::system::kind::{LogEvent, SystemId};
use crate::system::life_cycle::Context;
use crate::system::local_broker::LocalBroker;
use crate::system::status::SystemStatus;
use crate::topics::{BrokerSide, Topics};

/// Timeout for connecting to the local broker.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Delays between attempts to reconnect to the local broker.
const RESTART_DELAY: RestartDelay = RestartDelay {
    base: Duration::from_millis(100),
    cap: Some(Duration::from_secs(5)),
};

/// Session that a bridge, webhook or connector has on the local broker. The connection stays open while the remote
/// system is unreachable, and is opened again after failures.
///
/// The local broker sends no more messages than the Receive Maximum allows, and keeps the others in the session's
/// queue. This limits the memory use of the task that forwards the messages, so that task never has to stop reading
/// from the local broker.
pub(crate) struct LocalSession {
    id: SystemId,
    status: Arc<SystemStatus>,
    broker: Arc<dyn LocalBroker>,
    clock: Clock,
    /// Use [`LocalSession::take`] to remove the connection, so that the status follows.
    pub link: Link,
    qos_0: Qos0Admission,
    /// Whether `LocalBroker::on_subscribed` was called, which happens once all SUBSCRIBE packets are answered.
    is_subscribed: bool,
}

impl LocalSession {
    /// Creates the session of a remote system, which has no connection yet.
    pub fn new(context: &Context) -> Self {
        LocalSession {
            id: context.id.clone(),
            status: context.status.clone(),
            broker: context.broker.clone(),
            clock: context.clock,
            link: Link::new(RESTART_DELAY),
            qos_0: Qos0Admission::new(context.broker.clone()),
            is_subscribed: false,
        }
    }

    /// Starts a connection attempt if one is due.
    pub fn connect_if_due(&mut self, now: Now, handshake: impl FnOnce() -> Handshake) {
        if !self.link.is_connection_attempt_due(now) {
            return;
        }
        let stream = self.broker.connect().and_then(dunlin_os::socket::register);
        let stream = match stream {
            Ok(stream) => Ok(Box::new(stream) as Box<dyn ReadWrite>),
            Err(error) => Err(error.to_string()),
        };
        self.link
            .connect(handshake(), std::future::ready(stream), self.clock);
    }

    /// Waits for the next event of the connection. Cancel safe.
    pub async fn next_event(&mut self) -> LinkEvent {
        self.link.next_event(true).await
    }

    /// Subscribes on a new connection, and uses it from now on. `retained` controls whether the local broker sends
    /// retained messages.
    pub fn on_connected(
        &mut self,
        now: Now,
        mut connection: Connection,
        resumed: bool,
        topics: &Topics,
        retained: RetainHandling,
    ) {
        // Subscribe to new topics before unsubscribing from old ones, so that no message is missed.
        connection.subscribe(now, topics, BrokerSide::Local, retained);
        connection.unsubscribe(now, topics, BrokerSide::Local);
        self.id.log(&LogEvent::LocalConnected { resumed });
        self.status.set_local_connected(true);
        self.link.set_connected(connection);
    }

    /// Handles a lost connection. Returns whether it was open.
    pub fn on_lost(&mut self, now: Now, error: ConnectionError) -> bool {
        let Some(connection) = self.take() else {
            return false;
        };
        let state = connection.client.into_state();
        self.on_failed(now, ConnectionFailure { error, state });
        true
    }

    /// Handles a failed connection attempt, and schedules the next one.
    pub fn on_failed(&mut self, now: Now, failure: ConnectionFailure) {
        let error = failure.error.to_string();
        self.id.log(&LogEvent::LocalDisconnected { error: &error });
        if !failure.error.is_purge() {
            self.status.set_error(format!("local broker: {error}"));
        }
        self.link
            .schedule_reconnect(failure.state, now.monotonic, true);
    }

    /// Tells the local broker when all subscriptions are complete, and whether to queue QoS 0 messages. Returns the
    /// number of QoS 0 messages that it has refused since the last call.
    pub fn report_readiness_and_count_refused_qos_0(&mut self, accepts_qos_0: bool) -> u32 {
        if !self.is_subscribed && self.link.is_subscribed() {
            self.is_subscribed = true;
            self.broker.on_subscribed();
        }
        self.qos_0
            .set_accepting_and_count_refused(accepts_qos_0, self.status.outgoing())
    }

    pub fn is_up(&self) -> bool {
        self.link.is_up()
    }

    pub fn connection(&mut self) -> Option<&mut Connection> {
        self.link.connection()
    }

    /// Returns how long the task may sleep before this session has work to do, such as
    /// [`LocalSession::report_readiness_and_count_refused_qos_0`], or before the earliest of the caller's deadlines in
    /// `others`.
    pub fn max_wait(
        &self,
        now: Now,
        others: impl IntoIterator<Item = Option<Monotonic>>,
    ) -> Duration {
        let others = others.into_iter().flatten();
        let next = others.chain(self.link.deadline(true)).min();
        let wait = next.map_or(Duration::MAX, |at| at - now.monotonic);
        wait.min(self.qos_0.max_wait())
    }

    /// Removes the open connection and returns it, so that the caller can close it.
    pub fn take(&mut self) -> Option<Connection> {
        let connection = self.link.take()?;
        self.status.set_local_connected(false);
        Some(connection)
    }

    /// Closes the connection.
    pub async fn disconnect(&mut self) {
        if let Some(mut connection) = self.take() {
            let output = &mut connection.wire.output;
            connection
                .client
                .disconnect(ReasonCode::Success, None, output);
            connection.wire.close().await;
        }
    }
}
