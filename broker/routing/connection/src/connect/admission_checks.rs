//! Checks that can refuse a connecting client regardless of its credentials: bans, memory pressure, a changed address
//! and connection limits.

use std::task::{Context, Poll, Waker};

use dunlin_auth::{AccessPolicy, Grant, Login, UserGeneration, network_of};
use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_router::{Labels, MemoryPressure};
use dunlin_session::{Failure, Negotiated};
use dunlin_topic::tenant;

use crate::admission::bans::{BanSubject, BanTarget};
use crate::connect::connecting::{ConnectingClient, Refusal};

impl ConnectingClient {
    /// Refuses an authenticated client if a ban applies to it. Called after each step that waits, because bans may have
    /// been added.
    pub fn check_bans(&self, negotiated: &Negotiated, grant: &Grant) -> Result<(), Refusal> {
        let access = self.listener.access.load();
        let user = grant.username.as_deref();
        let tenant = tenant::of(&negotiated.client_id);
        if let Some((tenant, user)) = tenant.zip(user) {
            let now = self.worker.now().wall;
            self.admission
                .shared()
                .warn_if_rule_or_ban_omits_tenant(&access, tenant, user, now);
        }
        let full_name = user.map(|user| access.tenancy().full_name(tenant, user));
        self.check_bans_of(negotiated, &negotiated.client_id, full_name.as_deref())?;
        let subject = BanSubject {
            tenant,
            client_id: &negotiated.client_id,
            user,
            login: grant.login,
            address: self.peer.address.map(|address| address.ip()),
            labels: &self.labels,
        };
        self.check_filters(negotiated, &subject, &access)
    }

    /// Like [`Self::check_bans`], but before authentication, so that banned clients can't test passwords. Skips the
    /// client ID and the user name if their tenant is only known after the login, and filters on users and attributes.
    pub(super) fn check_bans_before_login(
        &self,
        access: &AccessPolicy,
        negotiated: &Negotiated,
        user: Option<&str>,
    ) -> Result<(), Refusal> {
        let client_id = if access.tenancy().is_enabled() {
            ""
        } else {
            &negotiated.client_id
        };
        let tenancy = access.tenancy();
        let user = user.filter(|user| !access.plugin_may_choose_tenant(user));
        let user = user.map(|user| {
            if access.has_user(user) {
                tenancy.name_of_file_user(user)
            } else {
                tenancy.full_name(tenancy.listener.as_deref(), user)
            }
        });
        self.check_bans_of(negotiated, client_id, user.as_deref())?;
        if !self.admission.bans().has_filters() {
            return Ok(());
        }
        let is_replaced = self.listener.limits.load().client_id_from_username;
        let subject = BanSubject {
            tenant: tenancy.listener.as_deref(),
            client_id: if is_replaced { "" } else { client_id },
            user: None,
            login: Login::Unknown,
            address: self.peer.address.map(|address| address.ip()),
            labels: &self.labels_before_login(),
        };
        self.check_filters(negotiated, &subject, access)
    }

    /// Refuses a client with wrong credentials as banned if a filter would ban it with the right ones. Different refusals
    /// would reveal the right password.
    pub(super) fn check_filters_after_denial(
        &self,
        access: &AccessPolicy,
        negotiated: &Negotiated,
        user: Option<&str>,
    ) -> Result<(), Refusal> {
        if !self.admission.bans().has_filters() {
            return Ok(());
        }
        let tenancy = access.tenancy();
        let Ok(tenant) = tenancy.choose(Login::Unknown, user, None) else {
            return Ok(());
        };
        let is_replaced = self.listener.limits.load().client_id_from_username;
        let own_id = user
            .filter(|_| is_replaced)
            .unwrap_or(&negotiated.client_id);
        let prefixed_id = tenant.map(|name| tenant::client_id(name, own_id));
        let subject = BanSubject {
            tenant,
            client_id: prefixed_id.as_deref().unwrap_or(own_id),
            user,
            login: Login::Managed(UserGeneration::default()),
            address: self.peer.address.map(|address| address.ip()),
            labels: &self.labels_before_login(),
        };
        self.check_filters(negotiated, &subject, access)
    }

    fn labels_before_login(&self) -> Labels {
        let limits = self.listener.limits.load();
        let names = &limits.event_content.properties;
        Labels::of_login(&[], &[], &[], self.event_properties.as_ref(), names)
    }

    fn check_filters(
        &self,
        negotiated: &Negotiated,
        subject: &BanSubject<'_>,
        access: &AccessPolicy,
    ) -> Result<(), Refusal> {
        let bans = self.admission.bans();
        if !bans.has_filters() {
            return Ok(());
        }
        let limits = self.listener.limits.load();
        // A wide filter must stop neither bridges nor the dashboard. Only the admin address assigns all client IDs.
        if limits.is_bridge || limits.is_node || limits.always_assign_client_id {
            return Ok(());
        }
        let reason = bans.reason_by_filter(subject, access, self.worker.now().wall);
        refuse_if_banned(negotiated, reason)
    }

    pub(super) fn check_bans_of(
        &self,
        negotiated: &Negotiated,
        client_id: &str,
        user: Option<&str>,
    ) -> Result<(), Refusal> {
        let (bans, now) = (self.admission.bans(), self.worker.now().wall);
        let address = self.peer.address.map(|address| address.ip());
        let id = || client_id.into();
        let reason = address
            .and_then(|address| {
                let device = || BanTarget::Device(id(), network_of(address));
                let reason = bans.reason_for_address(address, now);
                reason.or_else(|| bans.active_ban_reason(device, now))
            })
            .or_else(|| bans.active_ban_reason(|| BanTarget::Client(id()), now))
            .or_else(|| {
                user.and_then(|user| bans.active_ban_reason(|| BanTarget::User(user.into()), now))
            });
        refuse_if_banned(negotiated, reason)
    }

    /// Returns whether there is an offline session with queued messages that possibly belongs to this client. Only the
    /// session's client can free the memory of these messages, by receiving them.
    fn has_offline_session_with_queued_messages(
        &self,
        client_id: &str,
        user: Option<&str>,
    ) -> bool {
        let named = user.and_then(tenant::split_user);
        let of_tenant = named.map(|(name, _)| tenant::client_id(name, client_id));
        let candidates = of_tenant.as_deref().into_iter().chain([client_id]);
        let mut sessions = candidates.filter_map(|id| self.worker.router.session(id));
        sessions.any(|session| !session.is_connected() && session.queue_len() > 0)
    }

    /// Refuses a client if memory is exhausted. Called before the password check, which needs memory itself.
    pub(super) fn check_memory_pressure(
        &self,
        negotiated: &Negotiated,
        user: Option<&str>,
    ) -> Result<(), Refusal> {
        let pressure = self.worker.router.memory_pressure();
        if pressure < MemoryPressure::Exhausted
            || self.has_offline_session_with_queued_messages(&negotiated.client_id, user)
        {
            return Ok(());
        }
        let counters = &self.worker.counters;
        counters.add(Counter::ConnectionsShortOfMemory, 1);
        let failure = Failure::new(ReasonCode::QuotaExceeded, pressure.as_str());
        Err(Refusal::new(negotiated, failure))
    }

    /// Refuses a QUIC client that has moved to another host since its handshake, because the broker would authenticate
    /// it for an address that it no longer has.
    pub(super) fn check_address(&mut self, negotiated: &Negotiated) -> Result<(), Refusal> {
        let context = &mut Context::from_waker(Waker::noop());
        let Poll::Ready(to) = self.stream.poll_address_change(context) else {
            return Ok(());
        };
        if self.peer.address.is_some_and(|from| from.ip() == to.ip()) {
            self.peer.address = Some(to);
            return Ok(());
        }
        let cause = "the client changed its address before CONNECT, and must connect again";
        let failure = Failure::new(ReasonCode::ServerUnavailable, cause);
        Err(Refusal::new(negotiated, failure))
    }

    /// Waits for a free slot if the client was accepted while a connection limit was reached. If the client has an old
    /// connection, it replaces that one without waiting, because a dead connection may look alive for a long time.
    pub(super) async fn find_slot(&mut self, negotiated: &Negotiated) -> Result<(), Refusal> {
        if self.admission.has_slot() {
            return Ok(());
        }
        let session = self.worker.router.session(&negotiated.client_id);
        if session.is_some_and(|session| session.is_connected()) {
            self.admission.admit_in_place_of_closing_connection();
            return Ok(());
        }
        self.admission.wait_for_slot().await.map_err(|refused| {
            self.worker.counters.add(refused.counter(), 1);
            let failure = Failure::new(ReasonCode::QuotaExceeded, refused.as_str());
            Refusal::new(negotiated, failure)
        })
    }
}

fn refuse_if_banned(negotiated: &Negotiated, reason: Option<String>) -> Result<(), Refusal> {
    match reason {
        Some(reason) => {
            let failure = Failure::new(ReasonCode::Banned, reason);
            Err(Refusal::new(negotiated, failure))
        }
        None => Ok(()),
    }
}
