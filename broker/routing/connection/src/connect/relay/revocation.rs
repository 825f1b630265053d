//! Revocation of a relayed client's certificate by the lists of the relaying node.
//!
//! Closing the relay is not enough: the node with the session would publish the will and keep the session.

use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_metrics::Incident;
use dunlin_net::CertificateSerial;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::connect::connecting::ConnectingClient;
use crate::listener::{CERTIFICATE_REVOKED, ListenerContext};
use crate::session_locator::RevocationRequest;
use crate::worker::Worker;

/// Maximum time for the node with the session to confirm a revocation.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for passing on the other node's DISCONNECT after its confirmation.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Certificate of a relayed client, with the means to notice and report its revocation.
pub(super) struct RelayedCertificate {
    serial: Arc<CertificateSerial>,
    request: RevocationRequest,
    listener: Arc<ListenerContext>,
    worker: Rc<Worker>,
    address: Option<IpAddr>,
}

impl RelayedCertificate {
    /// Returns `None` if the client has no certificate.
    pub fn new(client: &ConnectingClient, request: RevocationRequest) -> Option<Self> {
        Some(RelayedCertificate {
            serial: client.certificate_serial.clone()?,
            request,
            listener: client.listener.clone(),
            worker: client.worker.clone(),
            address: client.peer.address.map(|address| address.ip()),
        })
    }

    async fn wait_for_revocation(&self) {
        // The wait has its own task: each of its polls takes a lock that all workers share, and the relay's task is
        // polled for each message.
        let (mut sender, revoked) = oneshot::channel();
        let (listener, serial) = (self.listener.clone(), self.serial.clone());
        spawn_local(async move {
            if let Some(tls) = listener.transport.tls() {
                tokio::select! {
                    () = tls.wait_for_revocation(&serial) => { _ = sender.send(()); }
                    () = sender.closed() => {}
                }
            }
        });
        if revoked.await.is_err() {
            pending().await
        }
    }

    /// Makes the node with the session end the client's access, and logs a failure.
    async fn report_revocation(self) -> io::Result<()> {
        let confirmed = timeout(CONFIRMATION_TIMEOUT, self.request).await;
        let confirmed = confirmed.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if let Err(error) = &confirmed {
            let cause = format!(
                "{CERTIFICATE_REVOKED}; cannot tell the node with its session, which may keep the session and publish \
                 the will: {error}"
            );
            let incidents = self.worker.counters.incidents();
            incidents.record(self.address, cause.clone(), || Incident {
                event: "connection closed",
                address: self.address,
                listener: Some(self.listener.name.to_string()),
                cause,
                ..Incident::default()
            });
        }
        confirmed
    }
}

/// Runs a relay, and ends it if the client's certificate is revoked.
pub(super) async fn until_revoked<T>(
    mut relaying: Pin<&mut impl Future<Output = io::Result<T>>>,
    certificate: Option<RelayedCertificate>,
) -> io::Result<T> {
    let Some(certificate) = certificate else {
        return relaying.await;
    };
    tokio::select! {
        biased;
        () = certificate.wait_for_revocation() => {}
        ended = &mut relaying => return ended,
    }
    // The relay passes no bytes meanwhile, but its stream stays open, so that the will doesn't become due.
    certificate.report_revocation().await?;
    timeout(DISCONNECT_TIMEOUT, relaying).await?
}
