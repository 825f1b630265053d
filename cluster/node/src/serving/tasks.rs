//! Tasks on behalf of other nodes: revocations, evictions, wills, and clients with queued messages.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_router::{Dispatch, Router};
use tokio::task::spawn_local;

use crate::node::Node;
use crate::serving::evictions::run_evictions;
use crate::serving::offline_clients::release_ids_of_offline_clients;
use crate::serving::orphans::{end_orphans, end_orphans_with_unused_ids};
use crate::serving::queued_clients::release_client_ids_after_queue_delivery;
use crate::serving::refusals::announce_refusals;
use crate::serving::revocations::serve_revocations;
use crate::serving::tenants::{report_usage, wait_for_first_reports};
use crate::serving::wills::publish_wills;

/// Starts tasks on this thread that serve other nodes while the node is running.
pub fn serve_peers(node: &Arc<Node>, router: &Arc<Router>, dispatch: &Rc<RefCell<Dispatch>>) {
    serve_revocations(node, router.clone());
    spawn_local(publish_wills(node.clone(), dispatch.clone()));
    spawn_local(release_client_ids_after_queue_delivery(
        node.clone(),
        router.clone(),
    ));
    spawn_local(node.clone().report_earlier_queues(router.clone()));
    spawn_local(release_ids_of_offline_clients(node.clone(), router.clone()));
    spawn_local(announce_refusals(node.clone(), router.clone()));
    spawn_local(report_usage(node.clone(), router.clone()));
    spawn_local(wait_for_first_reports(node.clone(), router.clone()));
    spawn_local(end_orphans(node.clone(), dispatch.clone()));
    spawn_local(end_orphans_with_unused_ids(node.clone(), dispatch.clone()));
    spawn_local(run_evictions(
        node.clone(),
        router.clone(),
        dispatch.clone(),
    ));
}
