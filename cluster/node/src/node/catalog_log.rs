//! Reads and changes the entries of the catalog in the metadata log.

use std::sync::atomic::Ordering;
use std::time::Duration;

use dunlin_entries::{CommitError, Entries, LocalFuture, Part, SharedLog, Versioned, split};
use dunlin_meta::{Command, Refusal};
use tokio::time::timeout;

use super::Node;
use crate::metadata::handle::ProposeError;

/// Maximum time to wait for the result of a command.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Approximate size of each proposal of a large change.
const PART_BYTES: usize = 128 * 1024;

impl SharedLog for Node {
    fn latest(&self) -> Versioned {
        self.access.borrow().clone()
    }

    fn wait_for_other_version(&self, known: u64) -> LocalFuture<'_, bool> {
        let mut access = self.access.clone();
        Box::pin(async move {
            let other = access.wait_for(|latest| latest.version != known);
            other.await.is_ok()
        })
    }

    fn has_cluster_version(&self, version: u16) -> bool {
        self.cluster_version() >= version
    }

    fn has_unfinished_edit(&self) -> bool {
        self.has_staged_edit.load(Ordering::Relaxed)
    }

    fn check(&self) -> Result<(), CommitError> {
        if let Some(reason) = self.not_ready_reason() {
            let cause = format!("changes need a majority of the cluster ({reason})");
            return Err(CommitError::Unavailable(cause));
        }
        Ok(())
    }

    fn edit<'a>(
        &'a self,
        base: &'a Versioned,
        next: &'a Entries,
    ) -> LocalFuture<'a, Result<(), CommitError>> {
        Box::pin(async move {
            self.check()?;
            let version = base.version;
            let changes = next.changes_since(&base.entries);
            let total = changes.clone().count() as u64;
            for Part {
                offset,
                is_last,
                entries,
            } in split(changes, PART_BYTES)
            {
                let command = if offset == 0 && is_last {
                    Command::EditAccess { version, entries }
                } else {
                    Command::EditAccessPart {
                        version,
                        offset,
                        total,
                        entries,
                    }
                };
                match self.commit(command).await {
                    // Nothing changes without the last part, even if this one is committed later.
                    Err(CommitError::Unconfirmed) if !is_last => {
                        let cause = "a majority of the cluster does not respond";
                        return Err(CommitError::Unavailable(cause.into()));
                    }
                    outcome => outcome?,
                }
            }
            Ok(())
        })
    }

    fn import<'a>(&'a self, all: &'a Versioned) -> LocalFuture<'a, Result<(), CommitError>> {
        Box::pin(async move {
            self.check()?;
            let version = all.version;
            let total = all.entries.len() as u64;
            for Part {
                offset, entries, ..
            } in split(all.entries.iter(), PART_BYTES)
            {
                self.commit(Command::ImportAccess {
                    version,
                    offset,
                    total,
                    entries,
                })
                .await?;
            }
            Ok(())
        })
    }
}

impl Node {
    async fn commit(&self, command: Command) -> Result<(), CommitError> {
        match timeout(COMMIT_TIMEOUT, self.propose(command)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ProposeError::Refused(Refusal::AccessChanged))) => Err(CommitError::Conflict),
            // A snapshot has replaced the entry with the command, so its result is unknown.
            Ok(Err(ProposeError::Refused(Refusal::AlreadyApplied) | ProposeError::Stopping))
            | Err(_) => Err(CommitError::Unconfirmed),
            Ok(Err(refused)) => Err(CommitError::Unavailable(refused.to_string())),
        }
    }
}
