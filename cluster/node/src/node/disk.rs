//! Reports and status of a node with a slow disk. They don't need the metadata thread, which may wait for that disk.
//!
//! The kept status has only the numbers of sessions and filters, because a clone of the state would keep each page that
//! changes later.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_log::DiskState;
use dunlin_peer::Channel;
use dunlin_router::{NODE_ISOLATED, ServiceState};
use tokio::time::timeout;

use super::Node;
use crate::frames::control::ControlFrame;
use crate::frames::encode;
use crate::metadata::handle::MetadataEvent;
use crate::metadata::view::ClusterView;

/// Time for which a request for the status waits for the metadata thread while the disk is slow.
const VIEW_TIMEOUT: Duration = Duration::from_millis(250);

impl Node {
    /// Reports the state of this node's disk to the cluster. Call it after each sample, because reports expire.
    pub fn report_disk(&self, disk: DiskState) {
        let before = std::mem::replace(&mut *self.disk.lock(), disk);
        if before.is_healthy() && disk.is_healthy() {
            return;
        }
        self.metadata.send(MetadataEvent::SetDisk(disk));
        let DiskState {
            is_slow,
            is_stalled,
        } = disk;
        let frame = ControlFrame::Disk {
            is_slow,
            is_stalled,
        };
        for peer in self.peers() {
            // Errors are ignored, because the next report of the disk's state replaces a lost one.
            let _ = self
                .transport
                .send(peer.node, Channel::Control, 0, encode(&frame));
        }
        self.disconnect_clients_if_lease_expired();
    }

    /// Disconnects the clients if this node's lease (its permission to serve clients) has expired while the metadata
    /// thread, which normally does this, is blocked on the disk. Idle clients would otherwise stay connected.
    fn disconnect_clients_if_lease_expired(&self) {
        let Some(router) = self.router.upgrade() else {
            return;
        };
        let has_expired = router.service_state(router.now().monotonic) == ServiceState::Expired;
        if !has_expired || self.not_ready_reason().is_some() {
            return;
        }
        let lease = self.lease_confirmed_at.load(Ordering::Relaxed);
        if self.closed_lease.swap(lease, Ordering::Relaxed) != lease {
            router.close_connections(ReasonCode::UseAnotherServer, NODE_ISOLATED);
        }
    }

    /// Like [`Node::view`], but repeats the previous result while the metadata thread waits for a slow disk. The result
    /// is only for display, and may have only a [summary](dunlin_meta::ClusterState::summary) of the state.
    pub async fn status_view(&self) -> Option<ClusterView> {
        let mut current = std::pin::pin!(self.view());
        loop {
            if let Ok(view) = timeout(VIEW_TIMEOUT, &mut current).await {
                // The whole state would keep a second copy of each page of sessions and filters that changes later.
                let summary = view.as_ref().map(|view| ClusterView {
                    state: Arc::new(view.state.summary()),
                    ..view.clone()
                });
                *self.status_view.lock() = summary;
                return view;
            }
            let disk = *self.disk.lock();
            if disk.is_slow
                && let Some(mut view) = self.status_view.lock().clone()
            {
                if disk.is_stalled {
                    view.stalled.insert(self.id);
                }
                return Some(view);
            }
        }
    }
}
