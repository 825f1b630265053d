//! Rules for a client whose QUIC connection moves to another address.

use std::net::SocketAddr;

use dunlin_auth::{AllowAnonymous, network_of};
use dunlin_codec::ReasonCode;
use dunlin_session::Failure;

use crate::admission::Admission;
use crate::admission::bans::{BanSubject, BanTarget};
use crate::listener::ListenerContext;
use crate::worker::Worker;

/// Move of a connected client to another address.
pub(crate) struct AddressChange<'a> {
    /// Client with its new address.
    pub client: BanSubject<'a>,
    pub from: Option<SocketAddr>,
    pub to: SocketAddr,
    pub was_local: bool,
}

impl AddressChange<'_> {
    /// Returns whether the client counts as local after the move. A move never makes a client local, because it takes
    /// effect before the client has proved that it receives packets at the new address.
    pub fn is_local(&self) -> bool {
        self.was_local && self.to.ip().is_loopback()
    }

    /// Returns whether only the port has changed, as after a NAT has renewed its binding.
    pub fn is_same_host(&self) -> bool {
        self.from.is_some_and(|from| from.ip() == self.to.ip())
    }

    /// Logs the address change, and counts the connection towards the connection limit of its new address.
    ///
    /// # Errors
    /// The client may not use the new address, and must be disconnected.
    pub fn apply(
        &self,
        admission: &mut Admission,
        listener: &ListenerContext,
        worker: &Worker,
    ) -> Result<(), Failure> {
        if self.is_same_host() {
            return Ok(());
        }
        self.log(listener);
        let to = self.to.ip();
        check_bans(&self.client, admission, listener, worker)?;
        if self.has_lost_local_access(listener) {
            return Err(Failure::new(
                ReasonCode::NotAuthorized,
                "the client has moved to a remote address, and anonymous clients are accepted from this machine only",
            ));
        }
        if self.from.map(|from| network_of(from.ip())) == Some(network_of(to)) {
            return Ok(());
        }
        admission
            .count_towards_new_client_address(to)
            .map_err(|refused| {
                worker.counters.add(refused.counter(), 1);
                let message = format!("the client has moved to an address for which {refused}");
                Failure::new(ReasonCode::QuotaExceeded, message)
            })
    }

    fn has_lost_local_access(&self, listener: &ListenerContext) -> bool {
        if self.is_local() || !self.was_local {
            return false;
        }
        let access = listener.access.load();
        // Check here whether an anonymous client has lost its access by moving to a remote address. `still_admits` can
        // miss that: if there is an authentication plugin, it assumes that the plugin has accepted the client, even if
        // the plugin made no decision.
        let is_anonymous =
            self.client.user.is_none() && access.anonymous() == AllowAnonymous::LoopbackOnly;
        is_anonymous || !access.still_admits(self.client.user, false)
    }

    fn log(&self, listener: &ListenerContext) {
        if listener.limits.load().log_connections {
            tracing::info!(
                client_id = self.client.client_id,
                address = %self.to,
                previous_address = self.from.map(tracing::field::display),
                listener = %listener.name,
                "client address changed"
            );
        }
    }
}

/// Fails if a ban applies to a connected client at the address to which it has moved.
pub(crate) fn check_bans(
    client: &BanSubject<'_>,
    admission: &Admission,
    listener: &ListenerContext,
    worker: &Worker,
) -> Result<(), Failure> {
    let Some(address) = client.address else {
        return Ok(());
    };
    let (bans, now) = (admission.bans(), worker.now().wall);
    let device = || BanTarget::Device(client.client_id.into(), network_of(address));
    let reason = bans
        .reason_for_address(address, now)
        .or_else(|| bans.active_ban_reason(device, now))
        .or_else(|| bans.reason_by_filter(client, &listener.access.load(), now));
    match reason {
        // DISCONNECT doesn't allow the reason code 0x8A (Banned).
        Some(reason) => Err(Failure::new(ReasonCode::AdministrativeAction, reason)),
        None => Ok(()),
    }
}
