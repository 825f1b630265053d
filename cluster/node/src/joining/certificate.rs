//! Renewal of a node's certificate.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dunlin_peer::{CERTIFICATE_LIFETIME, Identity, QuicTransport, renew};
use tokio::time::sleep;

use crate::joining::authority::NodeCredentials;
use crate::metadata::handle::MetadataHandle;

/// Remaining lifetime at which a certificate is renewed.
pub(crate) const RENEWAL_MARGIN: Duration = Duration::from_secs(CERTIFICATE_LIFETIME.as_secs() / 3);
/// Maximum time between checks whether the node's certificate must be renewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// Interval between attempts to renew the node's certificate after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the node's certificate valid and its trusted authorities up to date, while the node is
/// running.
pub(crate) async fn keep_valid(
    quic: Arc<QuicTransport>,
    directory: PathBuf,
    authority: Arc<NodeCredentials>,
    metadata: MetadataHandle,
) {
    let install = |next: Identity| {
        next.save(&directory)?;
        quic.set_identity(next.clone())?;
        authority.set_identity(next);
        std::io::Result::Ok(())
    };
    let mut logged_error = None;
    loop {
        let (identity, trust) = (authority.identity(), authority.trust());
        let left = identity.valid_until().duration_since(SystemTime::now());
        let left = left.unwrap_or_default();
        let next = if *identity.trust() != trust {
            // New trusted authorities must be installed before the certificate is renewed, because
            // other nodes may already have certificates of the newest authority.
            Ok(Identity::clone(&identity).with_trust(trust.clone()))
        } else if left <= RENEWAL_MARGIN || !identity.is_signed_by_newest() {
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
