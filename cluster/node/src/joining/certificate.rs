//! Renewal of a node's certificate.
//!
//! A node whose certificate is invalid by its own clock uses the time at which it got it, and renews it by the
//! cluster's time. Certificates from the future are accepted, because none are issued in advance.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dunlin_peer::{CERTIFICATE_LIFETIME, Identity, PeerRefusal, QuicTransport, Transport, renew};
use dunlin_router::Ticks;
use tokio::time::{sleep, timeout};

use crate::joining::authority::NodeCredentials;
use crate::metadata::handle::MetadataHandle;

/// Remaining lifetime at which a certificate is renewed.
pub(crate) const RENEWAL_MARGIN: Duration = Duration::from_secs(CERTIFICATE_LIFETIME.as_secs() / 3);
/// Maximum time between checks whether the node's certificate must be renewed. The clock can change at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time to wait before a renewal of the certificate, so that other nodes can connect and report their clocks.
const CLOCK_COMPARISON_TIME: Duration = Duration::from_secs(12);
/// Interval between attempts to renew the node's certificate after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Longest pause between renewals if each new certificate is due for renewal at once, because the issuer's clock
/// differs.
const MAX_RENEWAL_PAUSE: Duration = Duration::from_secs(3_600);
/// Longest pause between renewals while another node refuses each new certificate.
const MAX_REFUSAL_PAUSE: Duration = Duration::from_secs(300);

/// Keeps the node's certificate valid and its trusted authorities up to date, while the node is
/// running.
pub(crate) async fn keep_valid(
    quic: Arc<QuicTransport>,
    authority: Arc<NodeCredentials>,
    metadata: MetadataHandle,
    ticks: Arc<Ticks>,
) {
    let install = |next: Identity| {
        authority.store_identity(next.clone())?;
        quic.set_identity(next)
    };
    let mut logged_error = None;
    let mut due_since = None;
    let mut pause = CLOCK_COMPARISON_TIME;
    let mut shown = None;
    let mut refusals = RefusalBackoff::default();
    let mut renewed_at: Option<Instant> = None;
    loop {
        let (identity, trust) = (authority.identity(), authority.trusted_authorities());
        let issuer = authority.authority();
        let wanted = issuer.is_some().then(|| trust.clone());
        if shown != wanted && *identity.trust() == trust {
            match quic.set_authority(issuer.as_deref()) {
                Ok(()) => shown = wanted,
                Err(error) => {
                    tracing::warn!(%error, "cannot create a cluster certificate, retrying")
                }
            }
        }
        let now = authority.renewal_time();
        let left = identity.valid_until().duration_since(now);
        let left = left.unwrap_or_default();
        let is_due = left <= RENEWAL_MARGIN || !identity.is_valid_at(now);
        due_since = is_due.then(|| due_since.unwrap_or_else(Instant::now));
        if !is_due {
            pause = CLOCK_COMPARISON_TIME;
        }
        let is_refused = issuer.is_none() && is_refused_as_expired(&quic);
        let is_refused = refusals.needs_renewal(is_refused, Instant::now());
        let may_renew = match due_since {
            _ if renewed_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) => false,
            Some(since) => is_refused || since.elapsed() >= pause || is_alone(&metadata).await,
            None => is_refused,
        };
        let has_new_trust = *identity.trust() != trust;
        let next = if has_new_trust {
            // New trusted authorities must be installed before the certificate is renewed, because
            // other nodes may already have certificates of the newest authority.
            Ok(Identity::clone(&identity).with_trust(trust.clone()))
        } else if may_renew || !identity.is_signed_by_newest() {
            obtain_renewed_identity(&identity, &authority, &metadata).await
        } else {
            let overlap = trust.previous_authority_trusted_until();
            let overlap = overlap.and_then(|end| end.duration_since(now).ok());
            tokio::select! {
                () = wait_for_check(&ticks, overlap) => {}
                () = authority.changed() => {}
            }
            continue;
        };
        let kept = next.and_then(|next| install(next).map_err(|error| error.to_string()));
        let Err(error) = kept else {
            if may_renew && !has_new_trust {
                due_since = None;
                pause = MAX_RENEWAL_PAUSE.min(2 * pause);
                renewed_at = Some(Instant::now());
                if is_refused {
                    refusals.record_renewal(Instant::now());
                }
            }
            continue;
        };
        if left <= RENEWAL_MARGIN && logged_error.as_ref() != Some(&error) {
            let days = left.as_secs() / 86_400;
            tracing::warn!(
                days,
                error,
                "the cluster certificate of this node expires soon and cannot be renewed, retrying: make sure that a voter is reachable and fix the cause in `error`, because other nodes refuse an expired certificate"
            );
            logged_error = Some(error);
        }
        tokio::select! {
            () = sleep(RETRY_INTERVAL) => {}
            () = authority.changed() => {}
        }
    }
}

/// Waits for the next periodic check, but at most for the rest of the `overlap` in which the previous authority is trusted.
async fn wait_for_check(ticks: &Ticks, overlap: Option<Duration>) {
    let check = ticks.next(CHECK_INTERVAL);
    match overlap {
        Some(overlap) => timeout(overlap, check).await.unwrap_or_default(),
        None => check.await,
    }
}

/// Backoff for renewals caused by another node refusing this node's certificate: the time of the last such renewal, and
/// the pause before the next. Without the pause, the node would renew in a loop, because the link reports the old
/// refusal until it reconnects, and because renewing doesn't help if the other node's clock is wrong.
#[derive(Default)]
struct RefusalBackoff(Option<(Instant, Duration)>);

impl RefusalBackoff {
    fn needs_renewal(&mut self, is_refused: bool, now: Instant) -> bool {
        if self.0.is_some_and(|(at, pause)| now < at + pause) {
            return false;
        }
        if !is_refused {
            self.0 = None;
        }
        is_refused
    }

    fn record_renewal(&mut self, now: Instant) {
        let pause = self.0.map_or(RETRY_INTERVAL, |(_, pause)| 2 * pause);
        self.0 = Some((now, pause.min(MAX_REFUSAL_PAUSE)));
    }
}

/// Returns whether another node refuses the certificate of this node as expired.
fn is_refused_as_expired(quic: &QuicTransport) -> bool {
    let mut peers = quic.status().into_iter();
    peers.any(|peer| peer.refusal == Some(PeerRefusal::CertificateExpired))
}

/// Returns whether this node is the only member. A renewal then needn't wait for other nodes to report their system
/// time, against which this node otherwise checks its own clock.
async fn is_alone(metadata: &MetadataHandle) -> bool {
    let view = metadata.view().await;
    view.is_some_and(|view| view.is_current && view.state.members().count() == 1)
}

/// Returns a new certificate for this node, issued by the node itself if it has the key of the
/// current certificate authority, or else by another node.
async fn obtain_renewed_identity(
    identity: &Identity,
    authority: &NodeCredentials,
    metadata: &MetadataHandle,
) -> Result<Identity, String> {
    let next = match authority.authority() {
        Some(issuer) => Identity::generate(&issuer, identity.node(), authority.renewal_time())
            .map_err(|error| error.to_string())?,
        None => {
            let addresses = member_addresses(metadata).await;
            renew_via_any_member(&addresses, identity, Bytes::new()).await?
        }
    };
    authority.update_trust(next.trust());
    let next = next.with_trust(authority.trusted_authorities());
    if next.is_signed_by_newest() {
        tracing::info!("renewed the cluster certificate of this node");
        Ok(next)
    } else {
        Err("no reachable node has the key of the current certificate authority yet".into())
    }
}

/// Asks the nodes at `addresses` for a certificate until one issues it. The error lists all refusals.
pub(crate) async fn renew_via_any_member(
    addresses: &[String],
    identity: &Identity,
    details: Bytes,
) -> Result<Identity, String> {
    let mut refusals = Vec::new();
    for address in dunlin_peer::order_for_connecting(addresses) {
        match renew(address, identity, details.clone()).await {
            Ok((identity, _)) => return Ok(identity),
            Err(error) => refusals.push(error.to_string()),
        }
    }
    Err(refusals.join("; "))
}

/// Returns the addresses of all cluster members.
async fn member_addresses(metadata: &MetadataHandle) -> Vec<String> {
    let Some(view) = metadata.view().await else {
        return Vec::new();
    };
    let members = view.state.members();
    members
        .flat_map(|member| member.node.addresses.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use dunlin_time::{Clock, ManualClock, WallTime};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn checks_share_the_wake_ups_of_other_tasks_unless_an_overlap_ends() {
        let manual = Box::leak(Box::new(ManualClock::at(WallTime(1_000_000))));
        let clock = Clock::manual(manual);
        let ticks = Ticks::new(clock);
        let past_ms = clock.now().monotonic.0 % 2000;
        manual.advance(Duration::from_millis(3500 - past_ms));
        for (overlap_ms, expected_ms) in [(None, 500), (Some(60_000), 500), (Some(200), 200)] {
            let start = tokio::time::Instant::now();
            wait_for_check(&ticks, overlap_ms.map(Duration::from_millis)).await;
            assert!(start.elapsed().as_millis().abs_diff(expected_ms) <= 1);
        }
    }

    #[test]
    fn renewals_slow_down_until_the_refusals_end() {
        let start = Instant::now();
        let mut backoff = RefusalBackoff::default();
        let mut renewals = Vec::new();
        for second in 0..1020 {
            let now = start + Duration::from_secs(second);
            if backoff.needs_renewal(!(700..1000).contains(&second), now) {
                backoff.record_renewal(now);
                renewals.push(second);
            }
        }
        assert_eq!(renewals, [0, 10, 30, 70, 150, 310, 610, 1000, 1010]);
    }
}
