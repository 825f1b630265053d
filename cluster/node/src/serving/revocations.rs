//! End of relayed clients whose certificates are in a revocation list of the relaying node.

use std::sync::Arc;

use dunlin_connection::revoke_certificate;
use dunlin_router::Router;
use dunlin_service::Confirmation;

use crate::node::Node;

/// From now on, applies the revocations that other nodes report.
pub(super) fn serve_revocations(node: &Node, router: Arc<Router>) {
    let revocations = &node.dispatcher().revocation;
    revocations.serve(async move |mut call, (client_id, serial)| {
        if let Some(session) = router.session(&client_id) {
            revoke_certificate(&router, &session, &serial.0);
        }
        call.send(&Confirmation::Done {}).await
    });
}
