//! Renewal of a node's certificate.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use dunlin_peer::{
    CERTIFICATE_LIFETIME, EXPIRED_MESSAGE, Identity, MAX_CLOCK_SKEW, PeerStatus, QuicTransport,
    Transport, renew,
};
use tokio::time::sleep;

use crate::joining::authority::NodeCredentials;
use crate::metadata::handle::MetadataHandle;

/// Remaining lifetime at which a certificate is renewed.
pub(crate) const RENEWAL_MARGIN: Duration = Duration::from_secs(CERTIFICATE_LIFETIME.as_secs() / 3);
/// Maximum time between checks whether the node's certificate must be renewed. The clock can change at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time in which the other nodes connect and report their clocks.
const CLOCK_COMPARISON_TIME: Duration = Duration::from_secs(12);
/// Interval between attempts to renew the node's certificate after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the node's certificate valid and its trusted authorities up to date, while the node is
/// running.
pub(crate) async fn keep_valid(
    quic: Arc<QuicTransport>,
    authority: Arc<NodeCredentials>,
    metadata: MetadataHandle,
) {
    let install = |next: Identity| {
        authority.store_identity(next.clone())?;
        quic.set_identity(next)
    };
    let mut logged_error = None;
    let mut due_since = None;
    loop {
        let (identity, trust) = (authority.identity(), authority.trust());
        let left = identity.valid_until().duration_since(SystemTime::now());
        let left = left.unwrap_or_default();
        let is_due = left <= RENEWAL_MARGIN || !identity.is_valid_at(SystemTime::now());
        due_since = is_due.then(|| due_since.unwrap_or_else(Instant::now));
        let may_renew = match due_since {
            Some(since) => trusts_clock(since, &quic.status(), &metadata).await,
            None => false,
        };
        let next = if *identity.trust() != trust {
            // New trusted authorities must be installed before the certificate is renewed, because
            // other nodes may already have certificates of the newest authority.
            Ok(Identity::clone(&identity).with_trust(trust.clone()))
        } else if may_renew || !identity.is_signed_by_newest() {
            renewed(&identity, &authority, &metadata).await
        } else {
            let overlap = trust.overlap_end();
            let overlap = overlap.and_then(|end| end.duration_since(SystemTime::now()).ok());
            tokio::select! {
                () = sleep(overlap.map_or(CHECK_INTERVAL, |overlap| overlap.min(CHECK_INTERVAL))) => {}
                () = authority.changed() => {}
            }
            continue;
        };
        let kept = next.and_then(|next| install(next).map_err(|error| error.to_string()));
        let Err(error) = kept else {
            if may_renew {
                // The certificate is due again at once if its issuer has another time.
                sleep(CHECK_INTERVAL).await;
            }
            continue;
        };
        if left <= RENEWAL_MARGIN && logged_error.as_ref() != Some(&error) {
            let days = left.as_secs() / 86_400;
            tracing::warn!(
                days,
                error,
                "the cluster certificate of this node expires soon and cannot be renewed, retrying"
            );
            logged_error = Some(error);
        }
        tokio::select! {
            () = sleep(RETRY_INTERVAL) => {}
            () = authority.changed() => {}
        }
    }
}

/// Returns whether to believe the system clock, by which the certificate has been due for renewal since `due_since`.
/// With a wrong clock, a renewal would replace a certificate that the other nodes accept.
async fn trusts_clock(due_since: Instant, peers: &[PeerStatus], metadata: &MetadataHandle) -> bool {
    let Some(view) = metadata.view().await else {
        return false;
    };
    let mut errors = peers.iter().filter_map(|peer| peer.last_error.as_deref());
    let is_refused = errors.any(|error| error.contains(EXPIRED_MESSAGE));
    let is_alone = view.is_current && view.state.members().count() == 1;
    if !is_alone && !is_refused && due_since.elapsed() < CLOCK_COMPARISON_TIME {
        return false;
    }
    let differs =
        |offset_ms: &&i64| Duration::from_millis(offset_ms.unsigned_abs()) > MAX_CLOCK_SKEW;
    let differing = view.clock_offsets_ms.values().filter(differs).count();
    2 * differing <= view.clock_offsets_ms.len()
}

/// Returns a new certificate for this node, issued by the node itself if it has the key of the
/// current certificate authority, or else by another node.
async fn renewed(
    identity: &Identity,
    authority: &NodeCredentials,
    metadata: &MetadataHandle,
) -> Result<Identity, String> {
    let next = match authority.authority() {
        Some(authority) => Identity::generate(&authority, identity.node(), SystemTime::now())
            .map_err(|error| error.to_string())?,
        None => renew_at_any(&addresses(metadata).await, identity).await?,
    };
    authority.update_trust(next.trust());
    let next = next.with_trust(authority.trust());
    if next.is_signed_by_newest() {
        tracing::info!("renewed the cluster certificate of this node");
        Ok(next)
    } else {
        Err("no reachable node has the key of the current authority yet".into())
    }
}

async fn renew_at_any(addresses: &[String], identity: &Identity) -> Result<Identity, String> {
    let mut refusals = Vec::new();
    for address in dunlin_peer::order_for_connecting(addresses) {
        match renew(address, identity, Bytes::new()).await {
            Ok((identity, _)) => return Ok(identity),
            Err(error) => refusals.push(error.to_string()),
        }
    }
    Err(refusals.join("; "))
}

/// Returns the addresses of all cluster members.
async fn addresses(metadata: &MetadataHandle) -> Vec<String> {
    let Some(view) = metadata.view().await else {
        return Vec::new();
    };
    let members = view.state.members();
    members
        .flat_map(|member| member.node.addresses.clone())
        .collect()
}
