//! Client with a session: identity, permissions and protocol state, which all handlers of packets and messages need.

pub(crate) mod consumer;
pub(crate) mod consumers;
pub(crate) mod filter_changes;
pub(crate) mod filters;
pub(crate) mod incidents;
pub(crate) mod permissions;
pub(crate) mod publish_check;
pub(crate) mod publish_refusal;
pub(crate) mod rate_limits;
mod record;
pub(crate) mod sampler;
pub(crate) mod spans;
pub(crate) mod subscribe_check;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::PrincipalDetails;
use dunlin_codec::{Publish, Qos};
use dunlin_journal::Change;
use dunlin_net::Protocol;
use dunlin_router::{CheckScope, Session};
use dunlin_router::{MemoryPressure, Router};
use dunlin_session::Server;
use dunlin_time::Monotonic;
use dunlin_topic::TopicName;

use crate::admission::Admission;
use crate::listener::{ClientKind, ListenerContext};
use crate::quotas::exceeds_tenant_quota;
use crate::rate::recent::{RateKey, RecentRates};
use crate::read_access::{ReadPermissions, identity};
use crate::worker::trace::Traces;
use crate::worker::turn::Turn;
use consumers::Consumers;
use filters::MessageChanges;
use permissions::Permissions;
use publish_check::PublishTerms;
use publish_refusal::{PublishRefusal, RefusedMessage};
use rate_limits::RateLimits;
use sampler::Sampler;

/// Client with a session.
pub(crate) struct Client {
    pub listener: Arc<ListenerContext>,
    pub session: Arc<Session>,
    pub mqtt: Server,
    pub permissions: Permissions,
    pub rates: RateLimits,
    /// Subscriptions to declared queues and streams. `None` for most clients.
    pub consumers: Option<Box<Consumers>>,
    pub sampler: Sampler,
    pub kind: ClientKind,
    pub protocol: Protocol,
}

impl Client {
    /// Returns whether the client is another cluster node.
    #[inline]
    pub fn is_node(&self) -> bool {
        self.kind == ClientKind::Node
    }

    /// Returns the address of the client, or `None` if it is unknown, for example for a Unix socket.
    pub fn address(&self) -> Option<SocketAddr> {
        self.session.client_info().address()
    }

    /// Replaces the details of the client's principal. Returns the change that stores them, if the session needs one.
    pub fn replace_details(&mut self, details: PrincipalDetails) -> Option<Change<'static>> {
        self.permissions.set_details(details);
        // The client's subscriptions and queued messages were checked against its old details.
        self.permissions.recheck_deliveries();
        let info = self.session.client_info();
        let principal = &self.permissions.principal;
        identity::store_change_for_identity(&self.session, &info, principal, &self.listener)
    }

    /// Applies the current access rules, and rate limits that a configuration reload may have changed.
    pub fn refresh_access_rules_and_rate_limits(&mut self, admission: &Admission, now: Monotonic) {
        self.rates.refill(now);
        let current = self.listener.access.load();
        if Arc::ptr_eq(&current, &self.permissions.access) {
            return;
        }
        self.permissions.access = current.clone();
        self.permissions.recheck_deliveries();
        let limits = self.listener.limits.load();
        self.rates.configure(
            &limits,
            current.tenancy(),
            &self.permissions.principal,
            admission.shared_rates(),
            now,
        );
        if self.permissions.access.needs_principal_details()
            && self.permissions.principal.details().is_none()
        {
            let details = PrincipalDetails {
                address: self.address(),
                listener: self.listener.name.clone(),
                ..PrincipalDetails::default()
            };
            self.permissions.set_details(details);
        }
    }

    /// Restores the token buckets of the client's previous connection, so that reconnecting doesn't reset its rate
    /// limits.
    pub fn resume_rates(&mut self, recent: &RecentRates, has_assigned_id: bool) {
        if !self.rates.is_unlimited() {
            let key = rate_key(&self.session, &self.permissions, has_assigned_id);
            self.rates.resume(recent, key);
        }
    }

    /// Keeps the state of the rate limits for the client's next connection.
    pub fn remember_rates(&self, recent: &RecentRates, now: Monotonic) {
        if let Some((buckets, has_assigned_id)) = self.rates.buckets_for_next_connection() {
            let key = rate_key(&self.session, &self.permissions, has_assigned_id);
            recent.remember(key, buckets, now);
        }
    }

    /// Lets the router check the client's read permissions before it queues the messages in `scope`.
    pub fn install_read_permissions(&self, scope: CheckScope) {
        let (principal, mount_point) = (
            &self.permissions.principal,
            &self.mqtt.options().mount_point,
        );
        ReadPermissions::install(&self.session, principal, &self.listener, mount_point, scope);
    }

    /// Decides whether a message from the client is accepted: see [`Permissions::check_publish`].
    #[inline]
    pub fn check_publish(
        &mut self,
        turn: &Turn<'_, '_>,
        topic: TopicName<'_>,
        is_known: bool,
        publish: &Publish<'_>,
    ) -> Result<bool, PublishRefusal> {
        self.check_quota(publish.qos, publish.retain, publish.payload)?;
        let is_storage_low = lacks_space_for(turn, topic, publish);
        let (terms, permissions) = self.publish_limits_and_permissions(is_storage_low);
        permissions.check_publish(terms, turn.now.monotonic, topic, is_known, publish)
    }

    /// Returns the bytes that may be sent to the client before it acknowledges any. Unacknowledged messages stay in memory,
    /// so the clients of a tenant share the tenant's quota for these messages, and all clients get less room while memory is
    /// short.
    #[inline]
    pub fn room_for_inflight(&self, router: &Router) -> usize {
        const MIN_BYTES: usize = 128 << 10;
        let room = self.mqtt.send_quota_bytes();
        let used = self.mqtt.inflight_bytes();
        if used < MIN_BYTES {
            return room;
        }
        if router.memory_pressure() >= MemoryPressure::High {
            return 0;
        }
        let account = self.rates.tenant().map(|slot| &slot.account);
        let share =
            account.and_then(|account| Some(account.quota()? / account.connections.get().max(1)));
        let share = share.and_then(|bytes| usize::try_from(bytes).ok());
        room.min(share.map_or(usize::MAX, |share| share.saturating_sub(used)))
    }

    /// Refuses a message that may need storage, if the client's tenant has reached its storage quota.
    #[inline]
    pub fn check_quota(
        &self,
        qos: Qos,
        retain: bool,
        payload: &[u8],
    ) -> Result<(), PublishRefusal> {
        let Some(tenant) = self.rates.tenant() else {
            return Ok(());
        };
        if exceeds_tenant_quota(&tenant.account, qos, retain, payload) {
            tenant.account.refused_messages.add(1);
            return Err(PublishRefusal::TenantFull);
        }
        Ok(())
    }

    /// Passes a message that the client may publish to the filter plugins. Returns `None` if no plugin has changed it.
    pub fn apply_filters(
        &mut self,
        turn: &Turn<'_, '_>,
        topic: TopicName<'_>,
        publish: &Publish<'_>,
    ) -> Result<Option<MessageChanges>, RefusedMessage> {
        // These terms apply to a changed message, which may no longer clear a retained one.
        let (terms, permissions) = self.publish_limits_and_permissions(turn.is_storage_low);
        permissions.apply_filters(terms, turn.now.monotonic, topic, publish, false)
    }

    /// Returns the limits and state that apply to the client's PUBLISH packets, and the client's permissions.
    #[inline]
    pub fn publish_limits_and_permissions(
        &mut self,
        is_storage_low: bool,
    ) -> (PublishTerms<'_>, &mut Permissions) {
        let terms = PublishTerms {
            options: self.mqtt.options(),
            kind: self.kind,
            is_storage_low,
        };
        (terms, &mut self.permissions)
    }

    /// Returns whether an active trace may match packets of this client.
    #[inline]
    pub fn is_traced(&self, traces: &Traces) -> bool {
        // Messages from other nodes are traced on the node of their publisher.
        traces.is_active()
            && !self.is_node()
            && traces.may_match(self.permissions.principal.client_id())
    }

    /// Passes a packet that was just handled to the active traces that match it. `bytes` may be empty.
    #[cold]
    pub fn trace_input(&self, turn: &mut Turn<'_, '_>, bytes: &[u8]) {
        let client_id = self.permissions.principal.shared_client_id();
        let (traces, notes) = (&turn.worker.traces, &mut turn.trace_notes);
        traces.send_packets_to_matching_traces(
            turn.now.wall,
            true,
            client_id,
            &self.mqtt,
            bytes,
            notes,
        );
    }

    /// Passes the output of a turn to the active traces that match it.
    #[inline]
    pub fn trace_output(&self, turn: &mut Turn<'_, '_>) {
        let (traces, notes) = (&turn.worker.traces, &mut turn.trace_notes);
        if self.is_traced(traces) {
            turn.large_payloads.insert_into(turn.out);
            let client_id = self.permissions.principal.shared_client_id();
            traces.send_packets_to_matching_traces(
                turn.now.wall,
                false,
                client_id,
                &self.mqtt,
                turn.out,
                notes,
            );
        }
    }

    /// Charges the time that plugins have spent on this client, once it has added up to a minimum. Returns whether it
    /// has charged any.
    #[inline]
    pub fn charge_plugin_time(&mut self, turn: &mut Turn<'_, '_>) -> bool {
        // Budgets count whole microseconds, so charging each short call would lose much of its time.
        const MIN_CHARGE: Duration = Duration::from_micros(32);
        if self.permissions.principal.plugin_time() < MIN_CHARGE {
            return false;
        }
        self.spend_plugin_time(turn);
        true
    }

    #[inline(never)]
    fn spend_plugin_time(&mut self, turn: &mut Turn<'_, '_>) {
        let time = self.permissions.principal.take_plugin_time();
        turn.plugin_time += time;
        turn.worker
            .plugins
            .spend(time, self.rates.exceeds_plugin_time());
        // A bridge transmits messages of many clients, so its plugin time isn't limited.
        if self.kind == ClientKind::Ordinary {
            let per_second = self.listener.limits.load().plugin_time;
            self.rates
                .charge_plugin_time(time, per_second, turn.now.monotonic);
        }
    }
}

fn rate_key<'a>(
    session: &'a Session,
    permissions: &'a Permissions,
    has_assigned_id: bool,
) -> RateKey<'a> {
    if has_assigned_id {
        RateKey::Assigned {
            tenant: permissions.principal.tenant(),
            user: permissions.principal.username(),
            address: session.client_info().address().map(|it| it.ip()),
        }
    } else {
        RateKey::ClientId(&session.client_id)
    }
}

/// Returns whether the disk is low on space, and the message doesn't free any.
#[inline]
fn lacks_space_for(turn: &Turn<'_, '_>, topic: TopicName<'_>, publish: &Publish<'_>) -> bool {
    let router = &turn.worker.router;
    turn.is_storage_low
        && router.is_storage_low_for(topic.as_str(), publish.retain, publish.payload)
}
