//! Creation of the connection of a client that has its session, and its CONNACK.

use std::sync::Arc;
use std::task::{Context, Waker};

use dunlin_auth::Principal;
use dunlin_metrics::Counter;
use dunlin_net::Peer;
use dunlin_queues::Start;
use dunlin_router::ports::PendingAcks;
use dunlin_router::{Attached, CheckScope};
use dunlin_session::{AcceptOptions, Negotiated};

use crate::ConnectionLimits;
use crate::client::Client;
use crate::client::permissions::Permissions;
use crate::client::rate_limits::RateLimits;
use crate::client::sampler::Sampler;
use crate::connect::authenticate::Authenticated;
use crate::connect::connecting::ConnectingClient;
use crate::connection::Connection;
use crate::connection::draining::Draining;
use crate::listener::{ClientKind, ListenerContext};
use crate::output::Output;
use crate::output::socket::Socket;
use crate::publisher::Publisher;
use crate::quotas::TenantSlot;
use crate::reauthentication::Reauthentication;
use crate::subscriber::{Subscriber, feeds};
use crate::worker::timer::ConnectionTimer;
use crate::worker::turn::Turn;

impl ConnectingClient {
    /// Creates the connection of a client that has its session. CONNACK and retransmitted messages are sent when the
    /// connection is polled. Without `may_acknowledge`, the connection is about to close, and sends nothing.
    pub(super) fn into_connection(
        self,
        authenticated: Authenticated,
        attached: Attached,
        limits: &ConnectionLimits,
        slot: Option<TenantSlot>,
        may_acknowledge: bool,
    ) -> Connection {
        let Authenticated {
            mut negotiated,
            principal,
            grant,
            recheck,
            certificate,
            continuation,
            ..
        } = authenticated;
        let listener = self.listener;
        if limits.log_connections && continuation.is_none() {
            let name = self.relay_listener.as_ref().unwrap_or(&listener.name);
            log_connect(
                &listener,
                name,
                &self.peer,
                &negotiated,
                &principal,
                &attached,
            );
        }
        let worker = self.worker;
        let mut out = Vec::new();
        // No waker is needed, because the connection is polled right after this.
        let context = &mut Context::from_waker(Waker::noop());
        let turn = &mut Turn::new(&worker, context, &mut out);
        let now = turn.now.monotonic;
        let will = negotiated.will.take().map(Box::new);
        let resumes = attached.state.is_some();
        let accept_options = AcceptOptions {
            state: attached.state,
            authentication_data: grant.data.map(Into::into),
        };
        turn.conditions.hold_for_commit(attached.commit);
        let mut rates = RateLimits::new(slot);
        rates.configure(
            limits,
            listener.access.load().tenancy(),
            &principal,
            self.admission.shared_rates(),
            now,
        );
        let has_assigned_id = negotiated.has_assigned_client_id();
        let mut client = Client {
            kind: limits.client_kind(),
            protocol: self.peer.protocol,
            session: attached.session,
            mqtt: negotiated.accept(turn.now, accept_options, turn.out),
            permissions: Permissions::new(listener.access.load_full(), principal),
            rates,
            consumers: None,
            sampler: Sampler::default(),
            listener,
        };
        if client.is_node() {
            // The other node may still remember QoS 2 packet IDs that this node has forgotten: after a crash, the store
            // may have lost the queue of messages for that node, and any record of the loss. So always release each
            // packet ID with PUBREL before using it.
            client.mqtt.assume_peer_holds_stale_packet_ids();
        }
        client.resume_rates(self.admission.recent_rates(), has_assigned_id);
        // The metrics don't count connections of bridges and other cluster nodes as clients.
        let counters = &worker.counters;
        let is_counted = client.kind == ClientKind::Ordinary;
        counters.add(Counter::ConnectionsOpened, u64::from(is_counted));
        worker.count_connection(1);
        let mut output = Output::default();
        let mut subscriber = Subscriber::new(counters.turn_start_us());
        if let Some(continuation) = continuation {
            // The client has already received CONNACK and the inflight messages from the other node.
            turn.out.clear();
            client.install_read_permissions(CheckScope::All);
            client.permissions.recheck_deliveries();
            let aliases = continuation
                .aliases
                .iter()
                .map(|(alias, topic)| (*alias, &**topic));
            client.mqtt.continue_connection(aliases);
            output.push_without_waiting_for_commit(&continuation.unsent);
            // The receiver is only dropped at shutdown.
            let _ = continuation.attached.send(());
        } else if resumes {
            client.install_read_permissions(CheckScope::All);
            subscriber.resume(&mut client, turn);
        } else {
            client.install_read_permissions(CheckScope::Marked);
        }
        if resumes {
            // Choose where to read streams for which the session has no saved read position. A stored session lacks one
            // only if it subscribed before the stream was declared, so all messages of the stream are new to it.
            let start = if client.session.is_stored() {
                Start::Earliest
            } else {
                Start::Latest
            };
            feeds::sync_consumers_with_subscriptions(&mut client, &worker, start);
        }
        let mut publisher = Publisher::new(will);
        if client.kind == ClientKind::Ordinary {
            publisher
                .back_pressure
                .check_for_failed_nodes(&worker.router);
        }
        publisher.save_will(&mut client, turn);
        if !may_acknowledge {
            let never = Arc::<PendingAcks>::default();
            never.expect_one_more_ack();
            turn.conditions
                .withhold_output_until_nodes_acknowledge(Some(never));
        }
        output.push(turn, client.mqtt.version());
        if self.is_relayed {
            output.keep_until_connack(attached.previous);
        }
        let expires_at = grant.expires_in.map(|expires| now + expires);
        Connection {
            subscriber,
            socket: Socket::new(self.stream, counters.traffic(&client.listener.name)),
            client,
            publisher,
            reauthentication: Reauthentication::new(expires_at, certificate)
                .with_recheck(recheck, now),
            partial_packet: self.input.into(),
            output,
            timer: ConnectionTimer::default(),
            draining: Draining::default(),
            number: self.number,
            admission: self.admission,
            worker,
        }
    }
}

fn log_connect(
    listener: &ListenerContext,
    listener_name: &str,
    peer: &Peer,
    negotiated: &Negotiated,
    principal: &Principal,
    attached: &Attached,
) {
    let user = listener.access.load().tenancy().user_of(principal);
    tracing::info!(
        client_id = principal.client_id(),
        user = user.as_deref(),
        address = peer.address.map(tracing::field::display),
        listener = %listener_name,
        protocol = %peer.protocol,
        version = ?negotiated.version,
        clean_start = negotiated.clean_start,
        session_present = attached.state.is_some(),
        keep_alive = negotiated.keep_alive,
        "client connected"
    );
}
