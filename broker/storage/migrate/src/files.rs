//! Converts the files of a data directory that are outside the store's log.
//!
//! The file `layout` records that a directory is converted. It is written last, and has a checksum, so that damage
//! can't pass for a newer release. Without it, all steps run again: each recognizes its old form by itself, and
//! continues where a crash has stopped it. Release 0.5.0 reads all results.

mod audit;
mod cluster_files;
mod end_marks;
mod failback;
mod listing;
mod sessions;

use std::path::Path;
use std::{fs, io};

use dunlin_backup::LAYOUT_FILE;
use dunlin_log::{Directory, Records, replace_file, write_record};

use self::listing::paths_in;

/// Number of the layout that this release writes. Releases up to 0.5.0 have recorded none.
const LAYOUT: u32 = 1;

/// Returns whether a data directory is known to have the current layout. Changes nothing, and needs no lock.
///
/// # Errors
/// A newer release has converted the directory.
pub fn is_converted(data: &Path) -> io::Result<bool> {
    match recorded_layout(data) {
        Some(layout) if layout > LAYOUT => Err(io::Error::other(format!(
            "a newer version of Dunlin has converted this directory to layout {layout}, and this one only knows \
             layout {LAYOUT}: start the newer version, or restore a backup"
        ))),
        layout => Ok(layout == Some(LAYOUT)),
    }
}

/// Brings a locked data directory to the current layout, including its replicas and failover instances.
///
/// # Errors
/// A newer release has converted the directory, or the disk has failed. The call can be repeated.
pub fn convert(directory: &Directory) -> io::Result<()> {
    let data = directory.path();
    if is_converted(data)? {
        return Ok(());
    }
    run_steps(data).map_err(|error| {
        let problem = format!("cannot convert the files of an earlier release: {error}");
        io::Error::new(error.kind(), problem)
    })?;
    let mut record = Vec::new();
    write_record(&mut record, LAYOUT.to_string().as_bytes())?;
    // A broker must start on a full disk, so that its clients can free space.
    if let Err(error) = replace_file(&data.join(LAYOUT_FILE), &record) {
        tracing::warn!(%error, "cannot record the layout of data_dir, retrying at the next start");
    }
    Ok(())
}

/// Returns `None` if the file is missing, unreadable or damaged.
fn recorded_layout(data: &Path) -> Option<u32> {
    let bytes = fs::read(data.join(LAYOUT_FILE)).ok()?;
    let record = Records::new(&bytes[..], bytes.len()).next()?.ok()?;
    str::from_utf8(&record.content?).ok()?.parse().ok()
}

fn run_steps(data: &Path) -> io::Result<()> {
    // A replica has a directory `cluster` too, while it becomes a failover instance.
    let mut stores = vec![data.to_owned()];
    stores.extend(paths_in(&data.join("copies"))?);
    stores.extend(paths_in(&data.join("stand-ins"))?);
    for store in &stores {
        cluster_files::convert(&store.join("cluster"))?;
    }
    failback::move_received_log(data)?;
    end_marks::add(data, &stores)?;
    sessions::convert(data)?;
    audit::record_deletions(&data.join("audit"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAYOUT_1: &[u8] = b"\t83dcefb7 1\n";

    #[test]
    fn a_new_directory_gets_the_layout() {
        let data = tempfile::tempdir().unwrap();
        assert!(!is_converted(data.path()).unwrap());
        convert(&Directory::open(data.path()).unwrap()).unwrap();
        assert!(is_converted(data.path()).unwrap());
        assert_eq!(fs::read(data.path().join("layout")).unwrap(), LAYOUT_1);
        assert_eq!(paths_in(data.path()).unwrap().len(), 2);
    }

    #[test]
    fn a_newer_layout_is_refused_and_kept() {
        let data = tempfile::tempdir().unwrap();
        let newer = b"\t1ad5be0d 2\n";
        fs::write(data.path().join("layout"), newer).unwrap();
        let error = convert(&Directory::open(data.path()).unwrap()).unwrap_err();
        assert!(error.to_string().contains("layout 2"), "{error}");
        assert_eq!(fs::read(data.path().join("layout")).unwrap(), newer);
    }

    #[test]
    fn a_damaged_layout_never_stops_the_start() {
        let data = tempfile::tempdir().unwrap();
        let directory = Directory::open(data.path()).unwrap();
        for at in 0..LAYOUT_1.len() {
            let mut flipped = LAYOUT_1.to_vec();
            flipped[at] ^= 2;
            for damaged in [&flipped[..], &LAYOUT_1[..at]] {
                fs::write(data.path().join("layout"), damaged).unwrap();
                convert(&directory).unwrap();
                assert!(is_converted(data.path()).unwrap());
            }
        }
    }

    #[test]
    fn the_layout_is_recorded_only_after_all_steps() {
        let data = tempfile::tempdir().unwrap();
        let directory = Directory::open(data.path()).unwrap();
        let instance = data.path().join("stand-ins/a/cluster");
        let obstacle = instance.join("node.pem.copy.new");
        fs::create_dir_all(&obstacle).unwrap();
        fs::write(instance.join("node.pem"), "key").unwrap();
        assert!(convert(&directory).is_err());
        assert!(!is_converted(data.path()).unwrap());

        fs::remove_dir(obstacle).unwrap();
        convert(&directory).unwrap();
        assert_eq!(fs::read(instance.join("node.pem.copy")).unwrap(), b"key");
    }
}
