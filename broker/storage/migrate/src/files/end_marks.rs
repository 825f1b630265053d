//! End marks, which releases up to 0.3.0 have not written. A node takes a store without one for damaged.

use std::io;
use std::path::{Path, PathBuf};

use dunlin_log::{Directory, END_MARK, LogEnd, ProtectedFile};

/// Marks the ends of the logs in `stores`, if the data directory is that of a node of such a release.
///
/// A single broker and the metadata log need no conversion: their first commit writes the mark.
pub fn add(data: &Path, stores: &[PathBuf]) -> io::Result<()> {
    // The roster came with the end marks. Where it exists, a missing mark is damage, and must stay visible.
    let cluster = data.join("cluster");
    if !cluster.is_dir() || ProtectedFile::at(cluster.join("roster")).exists() {
        return Ok(());
    }
    for store in stores.iter().filter(|store| store.is_dir()) {
        let log = Directory::open_unlocked(store)?;
        let end = LogEnd::examine(&log)?;
        // Only other copies can tell whether a torn end was committed. An empty file is a mark that a crash has cut short.
        let has_mark = store
            .join(END_MARK)
            .metadata()
            .is_ok_and(|mark| mark.len() > 0);
        if end.valid.segment > 0 && !end.is_torn && !has_mark {
            LogEnd::declare_current_end_complete(&log)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use dunlin_log::{EndState, Log, Options, Urgency, segment_name};

    use super::*;

    /// Creates a node's log without a mark, lets `change` edit the directory, and converts it twice.
    fn state_after(change: impl FnOnce(&Path)) -> EndState {
        let data = tempfile::tempdir().unwrap();
        let data = data.path();
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let disk = Arc::new(Directory::open(data).unwrap());
        let log = Log::open(disk.clone(), options, &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        log.append(b"record", Urgency::Now);
        log.commit().unwrap();
        drop(log);
        fs::remove_file(data.join(END_MARK)).unwrap();
        fs::create_dir(data.join("cluster")).unwrap();
        change(data);
        for _ in 0..2 {
            add(data, &[data.to_owned(), data.join("copies/moved")]).unwrap();
        }
        LogEnd::examine(&*disk).unwrap().state
    }

    #[test]
    fn an_old_log_gets_a_mark_even_after_an_interruption() {
        assert_eq!(state_after(|_| ()), EndState::Complete);
        let interrupted = state_after(|data| fs::write(data.join(END_MARK), "").unwrap());
        assert_eq!(interrupted, EndState::Complete);
    }

    #[test]
    fn a_lost_or_damaged_mark_stays_visible() {
        for name in ["cluster/roster", "cluster/roster.copy", END_MARK] {
            let state = state_after(|data| fs::write(data.join(name), "x").unwrap());
            assert_eq!(state, EndState::Unknown, "{name}");
        }
    }

    #[test]
    fn a_torn_end_is_not_declared_complete() {
        let state = state_after(|data| {
            let path = data.join(segment_name(1));
            let mut bytes = fs::read(&path).unwrap();
            let at = bytes.windows(6).position(|part| part == b"record");
            bytes[at.unwrap()] ^= 1;
            fs::write(path, bytes).unwrap();
        });
        assert_eq!(state, EndState::Unknown);
    }
}
