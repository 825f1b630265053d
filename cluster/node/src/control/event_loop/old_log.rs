//! Start with a metadata log whose cluster version is older than any that this release supports.
//!
//! Such a log refuses this node's `Up` proposal, so the node serves no clients and proposes no commands. Members that
//! are down, or whose store has failed over, can't declare newer versions. So the leader raises the version without
//! their consent.
//!
//! A node stops instead if a node of the previous release is connected, which doesn't support the newest version.

use std::time::{Duration, Instant};

use dunlin_meta::{MemberStatus, Proposal, Versions};

use super::Metadata;
use crate::metadata::error::MetadataError;
use crate::names::name_of_node;

/// Start of the software version of the previous release, whose nodes can be up in an old cluster.
const PREVIOUS_RELEASE: &str = "0.5.";
/// Time for which a member that last ran the previous release may connect, and so prevent the raise.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

impl Metadata {
    /// Raises an unsupported cluster version if this node is the leader.
    ///
    /// # Errors
    /// A node of the previous release is running. After the raise, it could no longer serve its clients.
    pub(super) fn upgrade_old_log(&mut self, now: Instant) -> Result<(), MetadataError> {
        let version = self.state().version();
        if version >= Versions::SUPPORTED.oldest
            || self.state().cluster().is_none()
            || !self.consensus.has_caught_up_since_start()
        {
            return Ok(());
        }
        let mut peers = self.transport.status().into_iter();
        let older = peers
            .find(|peer| peer.address.is_some() && peer.software.starts_with(PREVIOUS_RELEASE));
        if let Some(peer) = older {
            let id = peer.node.to_string();
            let node = name_of_node(&id).unwrap_or(id);
            return Err(MetadataError::OldCluster { version, node });
        }
        let since = *self.old_log_since.get_or_insert(now);
        let may_run_previous_release = self.state().members().any(|member| {
            member.node.id != self.member.node_id()
                && member.status != MemberStatus::Down
                && member.node.versions.newest == Versions::SUPPORTED.oldest
        });
        if may_run_previous_release && now < since + CONNECT_TIMEOUT {
            return Ok(());
        }
        // An entry that is not applied yet may already raise the version.
        if self.consensus.is_leader()
            && self.consensus.applied_index() >= self.consensus.last_index()
        {
            let newest = Versions::SUPPORTED.newest;
            tracing::info!(
                from = version,
                to = newest,
                "raising the cluster version; nodes of earlier releases can't return"
            );
            self.consensus
                .propose(Proposal::ForceVersion { version: newest }.encode());
            self.consensus.run(&mut self.member)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_log::MemoryDisk;
    use dunlin_meta::{Command, Epoch, NodeInfo, TokenHash, UnixTime};
    use dunlin_router::Router;
    use dunlin_router::ports::NoStore;
    use dunlin_time::Clock;

    use super::*;
    use crate::metadata::saved_log::SavedLog;
    use crate::node::builder::tests::node_builder;
    use crate::node::inbox::TransportInbox;
    use crate::testing::id;

    /// Starts node 1 with the log on `disk`, and returns the information that it declares.
    fn start(disk: &Arc<MemoryDisk>, versions: Versions, process: u64) -> (Metadata, NodeInfo) {
        let clock = Clock::start();
        let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
        let mut builder = node_builder(&router, clock, &Arc::default());
        builder.info.versions = versions;
        builder.process = process;
        let info = builder.info.clone();
        let log = SavedLog::open(disk.clone(), 1).expect("an intact log");
        let parts = builder.build(TransportInbox::new(), log);
        (parts.expect("a complete node").metadata, info)
    }

    /// Returns the log of a cluster of this version. Its second member, if any, is down.
    fn old_log(version: u16, has_second_member: bool) -> Arc<MemoryDisk> {
        let disk = Arc::default();
        let versions = Versions {
            oldest: 1,
            newest: version,
        };
        let (mut old, node) = start(&disk, versions, 1);
        let mut write = |proposal: Proposal| {
            old.consensus.propose(proposal.encode());
            old.consensus.run(&mut old.member).expect("a working disk");
            old.state().member(id(1)).expect("a member").epoch
        };
        let second = NodeInfo {
            id: id(2),
            ..node.clone()
        };
        let epoch = write(Proposal::Up {
            node,
            previous_epoch: Epoch(0),
            process: 1,
        });
        if has_second_member {
            let (token, now, expires) = (TokenHash([0; 32]), UnixTime(0), UnixTime(1));
            let commands = vec![
                Command::AddToken {
                    token,
                    now,
                    expires,
                },
                Command::Join {
                    node: second,
                    token,
                    now,
                },
            ];
            write(Proposal::Batch {
                node: id(1),
                epoch,
                sequence: 1,
                commands,
            });
        }
        assert_eq!(old.state().version(), version);
        disk
    }

    #[tokio::test]
    async fn a_node_comes_up_with_a_log_of_any_version() {
        let Versions { oldest, newest } = Versions::SUPPORTED;
        for (version, has_second_member, expected) in [
            (1, false, newest),
            (1, true, newest),
            (4, true, newest),
            (5, false, newest),
            (5, true, newest),
            (oldest, false, newest),
            // The other member may return with the previous release.
            (oldest, true, oldest),
        ] {
            let disk = old_log(version, has_second_member);
            let (mut metadata, _) = start(&disk, Versions::SUPPORTED, 2);
            let now = Instant::now();
            for tick in 0..50 {
                let now = now + tick * Duration::from_millis(100);
                assert!(metadata.turn(now).expect("a readable log"));
                assert!(!metadata.member.proposals.is_up || metadata.state().version() >= oldest);
            }
            let state = metadata.state();
            let member = state.member(id(1)).expect("a member");
            assert_eq!((member.status, member.process), (MemberStatus::Ready, 2));
            assert_eq!(state.members().count(), 1 + usize::from(has_second_member));
            assert_eq!(state.version(), expected, "from version {version}");
        }
    }
}
