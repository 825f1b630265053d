//! Connection of a bridge to the remote broker. Chooses among the broker's addresses, and does without protocol features
//! that the broker rejects.

mod failures;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{ReasonCode, RetainHandling};
use dunlin_session::SessionState;
use dunlin_time::{Clock, Monotonic, Now};

use super::dialer::Dialer;
use super::fallbacks::Fallbacks;
use super::features::{Feature, Features};
use super::negotiation::Negotiation;
use super::settings::{BridgeSettings, StartMode};
use crate::client::capabilities::Capabilities;
use crate::client::connection::Connection;
use crate::client::handshake::Handshake;
use crate::client::link::{Link, LinkEvent};
use crate::system::life_cycle::{Context, GaveUp};
use crate::system::status::SystemStatus;
use crate::topics::{BrokerSide, Topics};

/// Interval at which a bridge that uses another address checks whether the preferred one accepts connections again.
const PREFERRED_ADDRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Connection to the remote broker, which is opened again after failures.
pub(super) struct RemoteBroker {
    settings: Arc<BridgeSettings>,
    status: Arc<SystemStatus>,
    clock: Clock,
    dialer: Arc<Dialer>,
    /// Use [`RemoteBroker::take`] to remove the connection, so that the status follows.
    pub link: Link,
    /// Index of the address that is in use or will be tried next.
    address: usize,
    /// Number of addresses that have failed in a row since the last retry delay.
    failed_addresses: usize,
    capabilities: Capabilities,
    fallbacks: Fallbacks,
    negotiation: Negotiation,
    /// Features that the CONNECT of the current attempt or connection omits.
    omitted_in_connect: Features,
    /// Features that the last accepted CONNECT omitted.
    accepted_without: Option<Features>,
    /// Features that the status of the bridge currently lists as turned off.
    reported_fallbacks: Features,
    /// When to check whether the preferred address accepts connections again.
    probe_at: Monotonic,
    probe: Option<Pin<Box<dyn Future<Output = bool> + Send>>>,
}

/// Event of the connection to the remote broker.
pub(super) enum RemoteEvent {
    Link(LinkEvent),
    /// The preferred address was checked. Contains whether it accepts connections.
    PreferredAddress(bool),
}

/// Reaction to a failed or lost connection to the remote broker.
pub(super) enum FailureReaction {
    /// The bridge reconnects without a protocol feature that the broker has rejected. `resend` is set if messages in
    /// flight use this feature, so that they must be published again without it.
    Downgrade { resend: bool },
    /// The bridge reconnects, after a delay if all addresses have failed.
    Reconnect,
    /// The bridge stops, because it is configured to connect only once.
    GiveUp(GaveUp),
}

impl RemoteBroker {
    pub fn new(context: &Context, settings: Arc<BridgeSettings>, dialer: Dialer) -> Self {
        let mut link = Link::new(settings.restart);
        link.is_idle = matches!(settings.start, StartMode::Lazy { .. });
        RemoteBroker {
            status: context.status.clone(),
            clock: context.clock,
            dialer: Arc::new(dialer),
            link,
            address: 0,
            failed_addresses: 0,
            capabilities: Capabilities::new(settings.version, settings.try_private),
            fallbacks: Fallbacks::default(),
            negotiation: Negotiation::default(),
            omitted_in_connect: Features::NONE,
            accepted_without: None,
            reported_fallbacks: Features::NONE,
            probe_at: Monotonic(0),
            probe: None,
            settings,
        }
    }

    /// Returns the address that is in use or will be tried next, for display.
    pub fn address(&self) -> String {
        self.dialer.address(self.address)
    }

    /// Whether the broker may support user properties.
    pub fn has_properties(&self) -> bool {
        self.capabilities.version.has_properties()
    }

    pub fn is_up(&self) -> bool {
        self.link.is_up()
    }

    pub fn connection(&mut self) -> Option<&mut Connection> {
        self.link.connection()
    }

    /// Temporarily turns off features that the broker has rejected. Logs each feature once.
    pub fn fall_back(&mut self, now: Now, rejected: Features) {
        for feature in rejected.iter() {
            if self.fallbacks.add(now.monotonic, feature) {
                tracing::warn!(
                    bridge = self.settings.name,
                    feature = feature.name(),
                    fallback = feature.describe_behavior_without_feature(),
                    setting = feature.config_line_that_disables_feature(),
                    "remote broker rejects an optional MQTT feature such as RETAIN or QoS 2, bridge keeps forwarding without it as the field `fallback` describes, and tries it again later: to turn the feature off permanently, configure the value of the field `setting`"
                );
            }
        }
    }

    /// Returns the features that are turned off because the broker has rejected them, and updates their list in the
    /// status of the bridge.
    pub fn refresh_turned_off_features(&mut self, now: Now) -> Features {
        let omitted = self.fallbacks.turned_off_features(now.monotonic);
        // Features that CONNECT has omitted stay off until the connection ends, even if they are due to be tried again.
        let omitted = omitted.union(self.accepted_without.unwrap_or_default());
        if std::mem::replace(&mut self.reported_fallbacks, omitted) != omitted {
            self.status
                .set_turned_off_features(omitted.iter().map(Feature::name).collect());
        }
        omitted
    }

    /// Returns the features that were turned off at the last call of [`RemoteBroker::refresh_turned_off_features`].
    pub fn last_turned_off_features(&self) -> Features {
        self.reported_fallbacks
    }

    /// Starts a connection attempt if one is due. `releases_ids` is set if the broker may hold packet IDs of an earlier process.
    /// `complete` adds the caller's parts of the handshake.
    pub fn connect_if_due(
        &mut self,
        now: Now,
        releases_ids: bool,
        complete: impl FnOnce(&mut Handshake),
    ) {
        if !self.link.is_connection_attempt_due(now) {
            return;
        }
        let fallbacks = self.fallbacks.turned_off_features(now.monotonic);
        let omitted = fallbacks.union(self.negotiation.features_omitted_from_connect());
        let optional = self.optional_connect_features();
        self.omitted_in_connect = optional.intersection(omitted);
        let mut handshake = self
            .settings
            .handshake(BrokerSide::Remote, self.capabilities, omitted);
        handshake.release_packet_ids = releases_ids && !omitted.contains(Feature::Qos2);
        handshake.starts_paused = true;
        complete(&mut handshake);
        let (dialer, address) = (Arc::clone(&self.dialer), self.address);
        let open = async move { dialer.dial(address).await };
        self.link.connect(handshake, open, self.clock);
    }

    /// Returns the configured parts of CONNECT that the bridge can do without.
    fn optional_connect_features(&self) -> Features {
        let settings = &self.settings;
        Features::NONE
            .with_if(
                Feature::ConnectProperty,
                settings.loop_detection && self.has_properties(),
            )
            .with_if(Feature::BridgeBit, self.capabilities.bridge_bit)
            .with_if(
                Feature::Status,
                settings.notifications && !settings.notifications_local_only,
            )
    }

    /// Starts to check the preferred address if the bridge uses another one and the check is due.
    pub fn probe_if_due(&mut self, now: Now) {
        if self.next_probe_at().is_some_and(|at| at <= now.monotonic) {
            let dialer = Arc::clone(&self.dialer);
            self.probe = Some(Box::pin(async move { dialer.probe(0).await }));
        }
    }

    /// Returns when [`RemoteBroker::probe_if_due`] must be called.
    pub fn next_probe_at(&self) -> Option<Monotonic> {
        let uses_other = !self.settings.round_robin && self.address > 0 && self.link.is_up();
        (uses_other && self.probe.is_none()).then_some(self.probe_at)
    }

    /// Waits for the next event. Reads from the connection only if `read` is set. Cancel safe.
    pub async fn next_event(&mut self, read: bool) -> RemoteEvent {
        tokio::select! {
            event = self.link.next_event(read) => RemoteEvent::Link(event),
            accepts = poll_probe(&mut self.probe) => RemoteEvent::PreferredAddress(accepts),
        }
    }

    /// Returns the newly accepted connection, unless it only served to test which CONNECT features the broker rejects.
    /// In that case, closes it and schedules a reconnect.
    pub fn close_if_only_a_connect_test(
        &mut self,
        now: Now,
        mut connection: Connection,
    ) -> Option<Connection> {
        match self.negotiation.rejected_features_or_retest_delay() {
            Ok(rejected) => {
                self.accepted_without = Some(self.omitted_in_connect);
                self.fall_back(now, rejected);
                self.refresh_turned_off_features(now);
                Some(connection)
            }
            Err(pause) => {
                let output = &mut connection.wire.output;
                // Discards the queued PUBREL packets that release old packet IDs. The next connection sends them again.
                output.clear();
                let state = connection
                    .client
                    .disconnect(ReasonCode::Success, None, output);
                tokio::spawn(connection.wire.close());
                self.link.reconnect_at(state, now.monotonic + pause);
                None
            }
        }
    }

    /// Subscribes on a new connection, and uses it from now on. `is_logged` is `false` while the bridge reconnects often
    /// to find a rejected message.
    pub fn on_connected(
        &mut self,
        now: Now,
        mut connection: Connection,
        resumed: bool,
        topics: &Topics,
        is_logged: bool,
    ) {
        let retained = if resumed {
            RetainHandling::SendIfNew
        } else {
            RetainHandling::SendAtSubscribe
        };
        // Subscribe to new topics before unsubscribing from old ones, so that no message is missed.
        connection.subscribe(now, topics, BrokerSide::Remote, retained);
        if self.settings.attempt_unsubscribe {
            connection.unsubscribe(now, topics, BrokerSide::Remote);
        }
        if is_logged {
            tracing::info!(
                bridge = self.settings.name,
                address = self.address(),
                resumed,
                "bridge connected to the remote broker"
            );
        }
        self.status.set_connected();
        self.failed_addresses = 0;
        self.probe_at = now.monotonic + PREFERRED_ADDRESS_INTERVAL;
        self.link.set_connected(connection);
    }

    /// Removes the open connection and returns it, so that the caller can close it.
    pub fn take(&mut self) -> Option<Connection> {
        let connection = self.link.take()?;
        self.status.set_disconnected();
        self.probe = None;
        Some(connection)
    }

    /// Schedules the next check of the preferred address.
    pub fn on_probe_done(&mut self, now: Now) {
        self.probe = None;
        self.probe_at = now.monotonic + PREFERRED_ADDRESS_INTERVAL;
    }

    /// Reconnects to the preferred address. `state` is the session state of the closed connection.
    pub fn use_preferred_address(&mut self, now: Now, state: SessionState) {
        self.link.schedule_reconnect(state, now.monotonic, false);
        (self.address, self.failed_addresses) = (0, 0);
    }
}

async fn poll_probe(probe: &mut Option<Pin<Box<dyn Future<Output = bool> + Send>>>) -> bool {
    match probe {
        Some(probe) => probe.await,
        None => std::future::pending().await,
    }
}
