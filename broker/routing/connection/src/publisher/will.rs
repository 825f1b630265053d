//! Will of a client, which is published if the connection ends without a normal DISCONNECT.

use std::borrow::Cow;

use dunlin_auth::{DerivedMessage, Login, LoginStatus};
use dunlin_journal::Change;
use dunlin_router::ports::Urgency;
use dunlin_session::Will;
use dunlin_time::Monotonic;
use dunlin_topic::TopicName;

use crate::client::Client;
use crate::close_reason::CloseReason;
use crate::listener::certificate_serial;
use crate::publisher::Publisher;
use crate::publisher::derived::DerivedMessages;
use crate::read_access::identity;
use crate::worker::Worker;
use crate::worker::turn::Turn;

impl Publisher {
    /// Saves the will, if the access rules and filter plugins permit it, so that it is published even if this process
    /// fails. The will of a stored session is saved in the store. In a cluster, any other will is saved on another
    /// node. CONNACK waits for both.
    pub fn save_will(&self, client: &mut Client, turn: &mut Turn<'_, '_>) {
        let (cluster, is_stored) = (turn.worker.router.cluster(), client.session.is_stored());
        if cluster.is_none() && !is_stored {
            return;
        }
        let will = self.will.as_deref().cloned();
        let will =
            will.and_then(|will| permitted_will(client, turn.worker, turn.now.monotonic, will));
        // Discard the messages that filter plugins have derived from the will, because the will is only saved here, not
        // published.
        let mut will = will.map(|(will, _)| will);
        if let Some(cluster) = cluster {
            // The cluster only gets the will of a session that isn't stored; otherwise, the store saves it below. Call
            // `client_connected` in both cases, because the cluster may still have the will of the client's previous
            // session.
            let will = will.take_if(|_| !is_stored);
            let (session, principal) = (&client.session, &client.permissions.principal);
            let encode = || identity::encode(&session.client_info(), principal, &client.listener);
            let identity = will.is_some().then(|| encode().into());
            let saved = cluster.client_connected(&session.client_id, will, identity);
            turn.conditions
                .withhold_output_until_nodes_acknowledge(saved);
        }
        if let Some(will) = will {
            let change = Change::SessionResumed {
                session: client.session.id,
                expiry: client.mqtt.session_expiry(),
                will: Some(Cow::Owned(will)),
            };
            turn.record(change, Urgency::Now);
        }
    }

    /// Removes the will. Returns it if it must be published: DISCONNECT didn't discard it, the access rules and filter
    /// plugins permit it, and the user's access wasn't revoked. Publishes the messages that plugins derive from a will
    /// without delay, before the client's next connection can overtake them.
    pub fn take_due_will(
        &mut self,
        client: &mut Client,
        worker: &Worker,
        reason: &CloseReason,
    ) -> Option<Will> {
        let will = self.will.take()?;
        if matches!(reason, CloseReason::Disconnected(disconnect, _) if !disconnect.publish_will) {
            return None;
        }
        let user = client.permissions.principal.username();
        let (info, access) = (
            client.session.client_info(),
            client.listener.access.load_full(),
        );
        // After an access change, the sessions are marked as revoked one by one. This one may not be marked yet, so check
        // the login and the certificate, too.
        let status = access.login_status(Login::decode(info.login), user, info.is_local);
        if info.revocation.is_some()
            || status != LoginStatus::Valid
            || client.listener.is_revoked(certificate_serial(&info))
        {
            return None;
        }
        let now = worker.now();
        let (will, derived) = permitted_will(client, worker, now.monotonic, *will)?;
        if let Some(mut derived) =
            DerivedMessages::new(derived, will.properties(), worker, now.wall)
            && will.delay.is_zero()
            && worker.router.may_serve(now.monotonic)
        {
            derived.publish_now(client, worker);
        }
        Some(will)
    }
}

/// Returns the will with the changes made by filter plugins and the messages derived from it, or `None` if the client may
/// not publish it or a plugin has dropped it.
fn permitted_will(
    client: &mut Client,
    worker: &Worker,
    now: Monotonic,
    mut will: Will,
) -> Option<(Will, Vec<DerivedMessage>)> {
    // The client can't send its will again later, so the will may use disk space that is reserved for the broker.
    let is_storage_low = false;
    let (terms, permissions) = client.publish_limits_and_permissions(is_storage_low);
    let checked = permissions
        .check_will(terms, now, &mut will)
        .and_then(|derived| {
            // Check the tenant's quota for a retained will. Otherwise, a tenant at its quota could add retained topics
            // by reconnecting.
            let is_new = |topic| worker.router.retained_message(topic).is_none();
            if will.retain
                && client.rates.tenant().is_some()
                && TopicName::new_bounded(&will.topic, usize::MAX).is_ok_and(is_new)
            {
                client.check_quota(will.qos, true, &will.payload)?;
            }
            Ok(derived)
        });
    match checked {
        Ok(derived) => {
            // The will is routed later, so it gets the hint even if it has subscribers.
            client.report_emqx_message(&worker.counters, &will.topic);
            Some((will, derived))
        }
        Err(refusal) => {
            client.report_refused(&worker.counters, &refusal, &will.topic);
            None
        }
    }
}
