//! A failback that release 0.2.0 has begun.
//!
//! That release receives the node's whole log in `copies/STORE`, while `cluster/displaced` names the store. At the end,
//! it deletes the old log, writes `cluster/returning`, and moves the segments. Later releases receive the log in place.

use std::path::{Path, PathBuf};
use std::{fs, io};

use dunlin_log::{END_MARK, ProtectedFile, create_private_directory, ignore_not_found, is_segment};
use dunlin_os::directory;
use dunlin_wire::Reader;

use super::listing::paths_in;

/// Directory for the log from before the failover. Once it exists, all segments in the data directory are received ones.
const OLD_LOG: &str = "before-failback";

/// Makes the received log the node's own, so that the failback continues with it.
pub fn move_received_log(data: &Path) -> io::Result<()> {
    let displaced = ProtectedFile::at(data.join("cluster/displaced"));
    let returning = ProtectedFile::at(data.join("cluster/returning"));
    let has_returned = returning.exists();
    let record = if has_returned { &returning } else { &displaced };
    let record = record.read_bytes()?.unwrap_or_default();
    if let Ok(store) = Reader(&record).read::<u16>() {
        let received = data.join("copies").join(store.to_string());
        if !segments_in(&received)?.is_empty() {
            if !has_returned && !data.join(OLD_LOG).exists() {
                set_old_log_aside(data)?;
            }
            move_log(&received, data)?;
        }
        ignore_not_found(fs::remove_dir_all(received))?;
    }
    if has_returned {
        displaced.remove()?;
        returning.remove()?;
    }
    Ok(())
}

/// Keeps the old log, because only the cluster knows whether the received one is complete.
fn set_old_log_aside(data: &Path) -> io::Result<()> {
    let kept = data.join(OLD_LOG);
    let partial = kept.with_extension("new");
    create_private_directory(&partial)?;
    move_log(data, &partial)?;
    fs::rename(partial, &kept)?;
    tracing::warn!(
        kept = %kept.display(),
        "continuing a failback that an earlier release has begun; delete `kept` once this node serves its sessions"
    );
    directory::sync(data)
}

fn move_log(from: &Path, to: &Path) -> io::Result<()> {
    // The mark goes first, because a move only continues while segments remain.
    ignore_not_found(fs::rename(from.join(END_MARK), to.join(END_MARK)))?;
    for segment in segments_in(from)? {
        fs::rename(&segment, to.join(segment.file_name().unwrap_or_default()))?;
    }
    directory::sync(to)?;
    directory::sync(from)
}

fn segments_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = paths_in(directory)?;
    paths.retain(|path| is_segment(&path.file_name().unwrap_or_default().to_string_lossy()));
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Store 3, since incarnation 7.
    const RECORD: &str = "\x03\x07";
    const DISPLACED: (&str, &str) = ("cluster/displaced", RECORD);
    const RETURNING: (&str, &str) = ("cluster/returning", RECORD);

    /// Converts a directory twice. In the names of its files, `#` stands for the leading zeros of a segment.
    fn assert_converted(before: &[(&str, &str)], after: &[(&str, &str)]) {
        let data = tempfile::tempdir().unwrap();
        let entry = |&(name, content): &(&str, &str)| {
            let path = data.path().join(name.replace('#', "000000000000000"));
            (path, content.to_owned())
        };
        for (path, content) in before.iter().map(entry) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        for _ in 0..2 {
            move_received_log(data.path()).unwrap();
            let expected = BTreeMap::from_iter(after.iter().map(entry));
            assert_eq!(files_below(data.path()), expected, "{before:?}");
        }
    }

    fn files_below(path: &Path) -> BTreeMap<PathBuf, String> {
        if path.is_file() {
            return [(path.to_owned(), fs::read_to_string(path).unwrap())].into();
        }
        let entries = paths_in(path).unwrap();
        entries.iter().flat_map(|path| files_below(path)).collect()
    }

    #[test]
    fn the_received_log_replaces_the_old_one_after_a_crash_at_any_step() {
        let contents = ["old 1", "old 2", "mark", "new 1", "new 2"];
        let steps = [
            [
                "#1.log",
                "#2.log",
                "copies/3/end",
                "copies/3/#1.log",
                "copies/3/#2.log",
            ],
            [
                "before-failback.new/#1.log",
                "#2.log",
                "copies/3/end",
                "copies/3/#1.log",
                "copies/3/#2.log",
            ],
            [
                "before-failback/#1.log",
                "before-failback/#2.log",
                "copies/3/end",
                "copies/3/#1.log",
                "copies/3/#2.log",
            ],
            [
                "before-failback/#1.log",
                "before-failback/#2.log",
                "end",
                "#1.log",
                "copies/3/#2.log",
            ],
            [
                "before-failback/#1.log",
                "before-failback/#2.log",
                "end",
                "#1.log",
                "#2.log",
            ],
        ];
        let states =
            steps.map(|names| Vec::from_iter(names.into_iter().zip(contents).chain([DISPLACED])));
        for state in &states {
            assert_converted(state, &states[4]);
        }
    }

    #[test]
    fn the_last_step_of_a_failback_is_completed() {
        let after = [("#1.log", "new 1"), ("#2.log", "new 2")];
        let received = ("copies/3/#2.log", "new 2");
        assert_converted(&[DISPLACED, RETURNING, after[0], received], &after);
        assert_converted(&[RETURNING, after[0], after[1]], &after);
    }

    #[test]
    fn a_log_that_is_received_in_place_and_other_replicas_stay() {
        let files = [DISPLACED, ("#1.log", "own"), ("copies/2/#1.log", "other")];
        assert_converted(&files, &files);
    }
}
