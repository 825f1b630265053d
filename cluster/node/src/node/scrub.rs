//! Verification and repair of the files in a node's directory.

use std::fs;
use std::io;
use std::sync::{Arc, mpsc};

use dunlin_log::{Directory, Disk, END_MARK, LogEnd, ProtectedFile, Scrub};

use crate::joining::authority::NodeCredentials;
use crate::joining::first_token::FirstToken;
use crate::joining::join::{MEMBERS_FILE, PORT_FILE};
use crate::joining::retired::INSTANCE_FILE;
use crate::metadata::failover_record::FAILOVER_FILE;
use crate::metadata::handle::{MetadataEvent, MetadataHandle};

/// Result of [`MetadataScrubber::scrub_all`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataScrub {
    /// Number of verified files.
    pub files: u64,
    /// Total size of the verified files.
    pub bytes: u64,
    /// Damaged files that were written again, relative to the node's directory.
    pub repaired: Vec<String>,
}

/// Receives the metadata thread's answer to a repair request: the names of the member list files that it has rewritten.
type RepairReply = mpsc::Receiver<io::Result<Vec<String>>>;

/// Verifies the cluster directory of a running node once.
pub struct MetadataScrubber<'a> {
    pub(super) credentials: &'a NodeCredentials,
    pub(super) metadata: &'a MetadataHandle,
    pub(super) is_ready: bool,
}

impl MetadataScrubber<'_> {
    /// Verifies the metadata log and the other files in the node's directory, and writes damaged ones again. Blocks on
    /// the disk and on the metadata thread.
    ///
    /// # Errors
    /// Returns an error if a file cannot be written, or the node is stopping.
    pub fn scrub_all(&self) -> io::Result<MetadataScrub> {
        let directory = self.credentials.directory();
        let log = Directory::open_unlocked(directory.join("log"))?;
        let (mut scrub, result) = self.scrub_log(Arc::new(log))?;
        let stopping = |_| io::Error::new(io::ErrorKind::Interrupted, "the node is stopping");
        scrub.repaired.extend(result.recv().map_err(stopping)??);
        scrub.repaired.extend(repair_files(self.credentials)?);
        for entry in fs::read_dir(directory)? {
            // Errors are ignored, because a file can be replaced while the directory is listed.
            if let Ok(file) = entry?.metadata()
                && file.is_file()
            {
                scrub.files += 1;
                scrub.bytes += file.len();
            }
        }
        Ok(scrub)
    }

    /// Verifies the metadata log on a disk, and has it written again if it is damaged. Doesn't wait for the metadata thread.
    ///
    /// # Errors
    /// The disk failed.
    pub fn scrub_log(&self, disk: Arc<dyn Disk>) -> io::Result<(MetadataScrub, RepairReply)> {
        // The end mark, a file that records where the log ends, is written with each commit. A ready node has
        // committed, so a missing mark is damage. Before that, a new log has none.
        let needs_end_mark = self.is_ready;
        let mut scrub = MetadataScrub::default();
        for segment in Scrub::new(disk.clone())? {
            let segment = segment?;
            scrub.files += 1;
            scrub.bytes += segment.bytes;
            if !segment.is_intact {
                let name = dunlin_log::segment_name(segment.segment);
                scrub.repaired.push(format!("log/{name}"));
            }
        }
        if scrub.files == 0 {
            scrub.repaired.push("log".into());
        } else if needs_end_mark && LogEnd::examine(&*disk)?.marked.is_none() {
            scrub.repaired.push(format!("log/{END_MARK}"));
        }
        let (reply, result) = mpsc::channel();
        self.metadata.send(MetadataEvent::Repair {
            is_log_damaged: !scrub.repaired.is_empty(),
            reply,
        });
        Ok((scrub, result))
    }
}

/// Repairs the small files of a starting node. If the repair fails, for example on a full disk, the node starts anyway.
pub(super) fn repair_at_start(credentials: &NodeCredentials) {
    match repair_files(credentials) {
        Ok(files) if files.is_empty() => {}
        Ok(files) => {
            tracing::warn!(
                ?files,
                "repaired damaged files in the cluster directory (`cluster` in data_dir), which holds this node's identity and membership"
            );
        }
        Err(error) => {
            tracing::warn!(%error, "cannot repair the `cluster` subdirectory of data_dir, so this node's identity and membership files may lack an intact copy; retrying at the next periodic check of the data directory (scrub)");
        }
    }
}

fn repair_files(credentials: &NodeCredentials) -> io::Result<Vec<String>> {
    let disk = Directory::open_unlocked(credentials.directory())?;
    let mut repaired = credentials.repair_files(&disk)?;
    let files = [MEMBERS_FILE, FAILOVER_FILE, INSTANCE_FILE, PORT_FILE];
    for name in files.into_iter().chain(FirstToken::FILES) {
        let file = ProtectedFile::at(disk.path().join(name));
        repaired.extend(file.heal()?.and_then(|found| file.outdated_name(&found)));
    }
    Ok(repaired)
}
