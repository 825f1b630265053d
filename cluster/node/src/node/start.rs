//! Start of a node with its threads, network and disk.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::task::Waker;

use dunlin_log::Directory;
use dunlin_meta::ClusterIdentity;
use dunlin_peer::QuicTransport;
use dunlin_peer::exit_notice::ExitSecret;
use dunlin_router::Router;
use dunlin_time::Clock;
use tokio::runtime::Builder;

use super::Node;
use crate::control::event_loop::Metadata;
use crate::joining::admission::NodeCertificateIssuer;
use crate::joining::authority::NodeCredentials;
use crate::joining::certificate;
use crate::joining::membership::Membership;
use crate::joining::recover::discard_log;
use crate::joining::token_ages::revoke_expired_tokens;
use crate::joining::tokens::add_permanent_token;
use crate::metadata::consensus::MetadataPreload;
use crate::metadata::error::MetadataError;
use crate::metadata::failover_record::FailoverRecord;
use crate::metadata::handle::MetadataHandle;
use crate::metadata::roster::RosterFile;
use crate::metadata::saved_log::SavedLog;
use crate::node::builder::{NodeBuilder, NodeParts};
use crate::node::inbox::{TransportInbox, process_id_from_exit_secret};
use crate::node::scrub::repair_at_start;
use crate::settings::Settings;

/// Upper limit for the threads that publish messages in addition to the workers.
const MAX_NON_WORKER_THREADS: u16 = 4;

impl Node {
    /// Starts a node whose directory was prepared by [`bootstrap`](crate::bootstrap) or
    /// [`join`](crate::join). Connects the router to the cluster. Accept connections only after
    /// [`Node::wait_until_ready`]. Requires a tokio runtime with time and I/O enabled. `preload` is the part of the
    /// metadata log that was already read.
    ///
    /// # Errors
    /// Returns an error with the path or address if the disk or the network fails.
    pub fn start(
        settings: Settings,
        router: &Arc<Router>,
        clock: Clock,
        preload: Option<MetadataPreload>,
    ) -> io::Result<Arc<Self>> {
        let directory = &settings.directory;
        let roster = RosterFile::open(Arc::new(
            Directory::open_unlocked(directory).map_err(io::Error::from)?,
        ));
        let membership = Membership::load(directory, roster.get(), settings.secret.as_deref())?;
        let mut process_secret = ExitSecret::default();
        getrandom::fill(&mut process_secret).map_err(io::Error::other)?;
        let process = process_id_from_exit_secret(&process_secret);
        let files = Directory::open(directory.join("log")).map_err(io::Error::other)?;
        let log = SavedLog::open_with(Arc::new(files), roster, process, preload)?;
        let known_members = if log.restored.is_empty() && log.roster.get().is_none() {
            membership.members?
        } else {
            membership.members.unwrap_or_default()
        };
        let inbox = TransportInbox::new();
        let requests = MetadataHandle::new(inbox.receiver.events.clone());
        let identity = membership.identity;
        let mut credentials =
            NodeCredentials::new(directory.clone(), identity.clone(), membership.authority);
        let secret = settings.secret.clone();
        let permanent_token = secret
            .map(|secret| credentials.set_secret(secret))
            .transpose()?
            .flatten();
        repair_at_start(&credentials);
        let credentials = Arc::new(credentials);
        let registrar = NodeCertificateIssuer {
            credentials: credentials.clone(),
            metadata: requests.clone(),
            has_access_document: settings.has_access_document,
        };
        let quic = QuicTransport::start(
            settings.listen,
            identity.clone(),
            inbox.receiver(),
            Some(inbox.path_handlers(settings.threads)),
            Arc::new(registrar),
            settings.software.clone(),
        )?;
        quic.set_clock(credentials.clock.clone());
        let transport = Arc::new(quic);
        let keep_valid = certificate::keep_valid(
            transport.clone(),
            credentials.clone(),
            requests.clone(),
            router.ticks().clone(),
        );
        tokio::spawn(keep_valid);
        tokio::spawn(revoke_expired_tokens(requests.clone()));
        let builder = NodeBuilder {
            info: settings.node_info(identity.node()),
            process,
            new_cluster: ClusterIdentity {
                id: identity.cluster().0,
                client_id_key: client_id_key()?,
            },
            known_members,
            credentials: credentials.clone(),
            threads: settings.threads + MAX_NON_WORKER_THREADS,
            lease: settings.lease,
            checks_store: settings.checks_store,
            router: router.clone(),
            clock,
            transport,
        };
        let NodeParts {
            node,
            mut metadata,
            confirmations,
        } = builder.build(inbox, log)?;
        if FailoverRecord::load(directory)?.is_some() {
            metadata.stay_down_until_failback();
        }
        let named = |name: &str| std::thread::Builder::new().name(name.into());
        let confirm = Builder::new_current_thread().enable_time().build()?;
        named("confirm").spawn(move || confirm.block_on(confirmations))?;
        let (files, restart) = (directory.clone(), settings.restart);
        let waker = Waker::from(Arc::new(node.metadata.clone()));
        let thread =
            named("metadata").spawn(move || run_metadata(metadata, &waker, &files, restart))?;
        *node.thread.lock() = Some(thread);
        // The `OnceLock` is still empty, so setting it cannot fail.
        let _ = node.process_secret.set(process_secret);
        if let Some(token) = permanent_token {
            requests.propose_detached(add_permanent_token(&token));
        }
        if let Some(token) = membership.first_token {
            tokio::spawn(token.add(requests, credentials));
        }
        Ok(node)
    }
}

fn client_id_key() -> io::Result<[u8; 16]> {
    let mut key = [0; 16];
    getrandom::fill(&mut key).map_err(io::Error::other)?;
    Ok(key)
}

/// Runs the metadata thread. After an error, keeps `metadata` until the process ends. If it were dropped, the other
/// threads would exit without reporting the reason.
fn run_metadata(mut metadata: Metadata, waker: &Waker, directory: &Path, restart: fn()) {
    let Err(mut error) = metadata.run(waker) else {
        return;
    };
    if let MetadataError::Diverged { term, others } = &error {
        tracing::warn!(%error, "the metadata log of this node contradicts the leader's, discarding this node's copy and restarting with the cluster's metadata log: the broker restarts, and changes that only this node's log has, such as to users, are lost, but this node keeps its sessions");
        match discard_log(directory, *term, others) {
            Ok(()) => restart(),
            Err(failure) => error = failure.into(),
        }
    }
    if let MetadataError::OldCluster { .. } = error {
        tracing::error!(%error, "the cluster is too old for this release, stopping the broker");
        std::process::exit(error.exit_code());
    }
    let directory = directory.join("log");
    let directory = directory.display();
    tracing::error!(%directory, %error, "cannot read or write the cluster's metadata log, stopping the broker");
    std::process::exit(error.exit_code());
}
