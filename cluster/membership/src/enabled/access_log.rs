//! Managed users and rules in the metadata log.

use std::sync::Arc;
use std::time::Duration;

use dunlin_node::{AccessDocument, Command, Node, ProposeError, Refusal};
use dunlin_router::PARTITIONS_VERSION;
use dunlin_subsystems::ports::{CommitError, Entries, LocalFuture, ManagedAccessLog};
use tokio::sync::watch;
use tokio::time::timeout;

use super::membership::Cluster;

/// Cluster version that introduced managed users and rules.
const ACCESS_VERSION: u16 = 3;
/// First cluster version in which each managed user can have a generation: a number that distinguishes the user from a
/// deleted one with the same name.
const MIN_CLUSTER_VERSION_FOR_USER_GENERATIONS: u16 = 4;
/// Cluster version that introduced declared queues and streams.
const FEEDS_VERSION: u16 = 4;
/// Cluster version from which all nodes can read the pending deletions of queues and streams.
const DELETIONS_VERSION: u16 = 5;
/// Cluster version that introduced splitting a large change of users and rules into several proposals.
const MIN_CLUSTER_VERSION_FOR_SPLIT_CHANGES: u16 = 4;
/// Cluster version from which all nodes can read the tenants of users.
const TENANTS_VERSION: u16 = 5;
/// Cluster version that introduced managed settings.
const SETTINGS_VERSION: u16 = 5;
/// Cluster version from which all nodes can read password hashes from EMQX.
const EMQX_HASHES_VERSION: u16 = 5;
/// Phrase for error messages that describes the hashes that need [`EMQX_HASHES_VERSION`].
const EMQX_HASHES: &str = "password hashes from EMQX";
/// Phrase for error messages that describes changes of users and rules that are too large for one Raft proposal.
const LARGE_CHANGES: &str = "changes of more than 128 KiB (about 1,000 users)";
/// Maximum time to wait for the result of a command.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Approximate size of each Raft proposal when a large import or change of users and rules is split into several
/// proposals.
const PART_BYTES: usize = 128 * 1024;

impl Cluster {
    /// Returns the managed users and rules in the metadata log, or `None` if the broker belongs to no cluster.
    pub fn access_log(&self) -> Option<Box<dyn ManagedAccessLog>> {
        let node = self.node()?.clone();
        let document = node.access();
        Some(Box::new(NodeAccessLog { node, document }))
    }
}

/// Reads and changes the managed users and rules through the local node.
#[derive(Clone)]
struct NodeAccessLog {
    node: Arc<Node>,
    document: watch::Receiver<AccessDocument>,
}

impl ManagedAccessLog for NodeAccessLog {
    fn version(&self) -> u64 {
        self.document.borrow().version
    }

    fn version_and_entries(&self) -> (u64, Arc<Entries>) {
        let document = self.document.borrow();
        (document.version, document.entries.clone())
    }

    fn wait_for_next_version(&mut self) -> LocalFuture<'_, bool> {
        Box::pin(async move { self.document.changed().await.is_ok() })
    }

    fn edit(&self, version: u64, entries: Entries) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(async move {
            self.ensure_cluster_supports_managed_users().await?;
            if fits_one_part(&entries) {
                return self.propose(Command::EditAccess { version, entries }).await;
            }
            self.ensure_cluster_version(MIN_CLUSTER_VERSION_FOR_SPLIT_CHANGES, LARGE_CHANGES)
                .await?;
            let total = entries.len() as u64;
            for (offset, entries) in split(entries) {
                let is_last = offset + entries.len() as u64 == total;
                let part = Command::EditAccessPart {
                    version,
                    offset,
                    total,
                    entries,
                };
                if is_last {
                    self.propose(part).await?;
                } else {
                    self.propose_without_changing_users_or_rules(part).await?;
                }
            }
            Ok(())
        })
    }

    fn check_edit<'a>(&'a self, entries: &'a Entries) -> LocalFuture<'a, Result<(), CommitError>> {
        Box::pin(async move {
            self.check_support(ACCESS_VERSION, "managed users and rules")
                .await?;
            if !fits_one_part(entries) {
                self.check_support(MIN_CLUSTER_VERSION_FOR_SPLIT_CHANGES, LARGE_CHANGES)
                    .await?;
            }
            Ok(())
        })
    }

    fn import(&self, version: u64, all: Entries) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(async move {
            self.ensure_cluster_supports_managed_users().await?;
            let total = all.len() as u64;
            for (offset, entries) in split(all) {
                let part = Command::ImportAccess {
                    version,
                    offset,
                    total,
                    entries,
                };
                self.propose(part).await?;
            }
            Ok(())
        })
    }

    fn supports_user_generations(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move {
            let view = self.node.view().await;
            view.is_some_and(|view| {
                view.state.version() >= MIN_CLUSTER_VERSION_FOR_USER_GENERATIONS
            })
        })
    }

    fn supports_user_tenants(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move {
            let view = self.node.view().await;
            view.is_some_and(|view| view.state.version() >= TENANTS_VERSION)
        })
    }

    fn supports_pending_feed_deletions(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move {
            let view = self.node.view().await;
            view.is_some_and(|view| view.state.version() >= DELETIONS_VERSION)
        })
    }

    fn ensure_cluster_supports_queues(&self) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(self.ensure_cluster_version(FEEDS_VERSION, "queues and streams"))
    }

    fn check_support_of_emqx_hashes(&self) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(async move {
            self.check_support(EMQX_HASHES_VERSION, EMQX_HASHES).await?;
            Ok(())
        })
    }

    fn ensure_cluster_supports_emqx_hashes(&self) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(self.ensure_cluster_version(EMQX_HASHES_VERSION, EMQX_HASHES))
    }

    fn ensure_cluster_supports_partitions(&self) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(self.ensure_cluster_version(PARTITIONS_VERSION, "partitions"))
    }

    fn ensure_cluster_supports_tenants(&self) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(self.ensure_cluster_version(TENANTS_VERSION, "changes of tenants"))
    }

    fn ensure_cluster_supports_pending_deletions(
        &self,
    ) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(
            self.ensure_cluster_version(
                DELETIONS_VERSION,
                "pending deletions of queues and streams",
            ),
        )
    }

    fn ensure_cluster_supports_settings(&self) -> LocalFuture<'_, Result<(), CommitError>> {
        Box::pin(self.ensure_cluster_version(SETTINGS_VERSION, "managed settings"))
    }

    fn boxed_clone(&self) -> Box<dyn ManagedAccessLog> {
        Box::new(self.clone())
    }
}

impl NodeAccessLog {
    async fn ensure_cluster_supports_managed_users(&self) -> Result<(), CommitError> {
        self.ensure_cluster_version(ACCESS_VERSION, "managed users and rules")
            .await
    }

    /// Ensures that the cluster has the version that introduced a feature. A cluster of one node stays at the oldest
    /// cluster version, so this function raises the version if necessary. Nodes of older releases, which would ignore
    /// the feature, can then no longer join.
    async fn ensure_cluster_version(&self, version: u16, feature: &str) -> Result<(), CommitError> {
        if self.check_support(version, feature).await? < version {
            self.propose_without_changing_users_or_rules(Command::Version { version })
                .await?;
        }
        Ok(())
    }

    /// Checks that all nodes support the version that introduced a feature. Returns the cluster's version.
    async fn check_support(&self, version: u16, feature: &str) -> Result<u16, CommitError> {
        let unavailable = CommitError::Unavailable;
        if let Some(reason) = self.node.not_ready_reason() {
            return Err(unavailable(format!(
                "changes need a majority of the cluster ({reason})"
            )));
        }
        let view = self.node.view().await;
        let view = view.ok_or_else(|| unavailable("the broker is stopping".into()))?;
        if view.state.version() >= version {
            return Ok(view.state.version());
        }
        let members = view.state.members().map(|member| &member.node);
        let older = members.filter(|node| node.versions.newest < version);
        let older: Vec<_> = older.map(|node| node.name.as_str()).collect();
        if !older.is_empty() {
            return Err(unavailable(format!(
                "{feature} need a newer release of Dunlin on these nodes: {}",
                older.join(", ")
            )));
        }
        Ok(view.state.version())
    }

    /// Proposes a command that changes no user or rule by itself. An unconfirmed result is reported as `Unavailable`,
    /// because nothing changes even if the command is committed later.
    async fn propose_without_changing_users_or_rules(
        &self,
        command: Command,
    ) -> Result<(), CommitError> {
        match self.propose(command).await {
            Err(CommitError::Unconfirmed) => Err(CommitError::Unavailable(
                "a majority of the cluster does not respond".into(),
            )),
            outcome => outcome,
        }
    }

    async fn propose(&self, command: Command) -> Result<(), CommitError> {
        match timeout(COMMIT_TIMEOUT, self.node.propose(command)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ProposeError::Refused(Refusal::AccessChanged))) => Err(CommitError::Conflict),
            // A snapshot has replaced the entry with the command, so its result is unknown.
            Ok(Err(ProposeError::Refused(Refusal::AlreadyApplied) | ProposeError::Stopping))
            | Err(_) => Err(CommitError::Unconfirmed),
            Ok(Err(refused)) => Err(CommitError::Unavailable(refused.to_string())),
        }
    }
}

fn fits_one_part(entries: &Entries) -> bool {
    let sizes = entries.iter().map(|(key, value)| key.len() + value.len());
    sizes.sum::<usize>() <= PART_BYTES
}

/// Splits entries into parts that fit into a proposal, each with the number of entries before it.
fn split(all: Entries) -> impl Iterator<Item = (u64, Entries)> {
    let (total, mut remaining) = (all.len(), all.into_iter());
    std::iter::from_fn(move || {
        let offset = (total - remaining.len()) as u64;
        let (mut entries, mut bytes) = (Entries::new(), 0);
        while bytes < PART_BYTES
            && let Some((key, value)) = remaining.next()
        {
            bytes += key.len() + value.len();
            entries.insert(key, value);
        }
        (!entries.is_empty()).then_some((offset, entries))
    })
}
