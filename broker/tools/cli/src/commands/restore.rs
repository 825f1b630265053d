//! `dunlin restore`: verifies a backup, and merges its stores into one data directory.

mod tenants;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_backup::{ACCESS_ENTRY, Archive, BANS_ENTRY, BackupPart, Merge, PART_FILE, Staging};
use dunlin_catalog::{Catalog, json};
use dunlin_config::StoreKind;
use dunlin_log::{Directory, Disk, ProtectedFile, replace_file};
use dunlin_managed::uploads::{Uploads, backup_entry_name};
use dunlin_os::file::is_regular;
use dunlin_text::printable::printable;
use dunlin_text::timestamps::{format_utc, unix_millis};

use self::tenants::{Tenants, record_tenants, tenant_advice};
use super::backup::TemporaryBackupFile;
use super::cluster::config_of_stopped_broker;
use super::output::{count, names, print};
use super::owner::become_owner;
use super::progress::{progress_bar, set_progress};
use crate::arguments::RestoreOptions;
use crate::error::{Context, Error, Result, bail};

/// Runs `dunlin restore`.
///
/// # Errors
/// The backup is not intact, or the data directory cannot be used. The directory then has its previous content.
pub fn restore(options: RestoreOptions) -> Result<()> {
    let (path, part) = (&options.file, options.part.unwrap_or(BackupPart::WHOLE));
    let input = if path == Path::new("-") {
        dunlin_os::file::standard_input()
    } else {
        File::open(path)
    };
    let input = input.context(path.display())?;
    if options.verify {
        let archive = open(input, path, &std::env::temp_dir())?;
        let (content, tenants) = unpack(&archive, path, part, None)?;
        return print(&format!(
            "{}The backup is intact. It has {content}.\n{}",
            describe_backup_origin(&archive),
            tenant_advice(&tenants)
        ));
    }
    let (config, start) = config_of_stopped_broker(options.options)?;
    let data = &config.data_dir;
    if config.store == StoreKind::Memory {
        bail!(
            "this broker has store = \"memory\" and would ignore the restored data; set store = \"disk\""
        );
    }
    become_owner(data)?;
    if !options.replace && !Staging::is_unused(data).context(data.display())? {
        bail!(
            "the data directory {} is not empty: choose another one with --data-dir, or add --replace to move its \
             data into a subdirectory",
            data.display()
        );
    }
    // A missing data directory is created only after the backup is verified, unless the backup comes from a pipe and
    // must be buffered there.
    let begin = || Staging::begin(data).map_err(Error::new);
    let locked = (data.exists() || !is_regular(&input))
        .then(begin)
        .transpose()?;
    let archive = open(input, path, data)?;
    let staging = locked.map_or_else(begin, Ok)?;
    let (content, mut tenants) = unpack(&archive, path, part, Some(&staging.path()))?;
    let mut text = format!(
        "{}Restored {content} to {}.\n",
        describe_backup_origin(&archive),
        data.display()
    );
    if let Some(replaced) = staging.commit()? {
        text += &format!("The previous data is in {}.\n", replaced.display());
    }
    for configured in &config.tenants {
        tenants.known.remove(&configured.name);
        tenants.possible.remove(&configured.name);
    }
    text += &tenant_advice(&tenants);
    print(&(text + &next_steps(part, &start)))
}

/// Verifies the checksums of a backup. A backup from a pipe is buffered in an unlinked file in the directory `spare`.
fn open(input: File, path: &Path, spare: &Path) -> Result<Archive> {
    let bar = progress_bar("Verifying");
    let progress = &mut |done, total| set_progress(&bar, done, total);
    if is_regular(&input) {
        return Archive::open(input, progress).context(path.display());
    }
    let copy = TemporaryBackupFile::create(&spare.join("dunlin-backup"))?
        .file
        .try_clone();
    Archive::receive(input, copy.context(spare.display())?, progress).context(path.display())
}

/// Writes the files of a data directory to `target`, or only checks that this is possible. Returns a description of the content,
/// and its tenants.
fn unpack(
    archive: &Archive,
    path: &Path,
    part: BackupPart,
    target: Option<&Path>,
) -> Result<(String, Tenants)> {
    // The files with users and bans are replaced even if the backup lacks them, so that no previous users or bans
    // remain.
    let access = archive.reader(ACCESS_ENTRY);
    let catalog = access.map_or(Ok(Catalog::default()), |mut file| json::read(&mut file));
    let mut catalog = catalog.context(path.join(ACCESS_ENTRY).display())?;
    let bans = archive.read(BANS_ENTRY).context(path.display())?;
    let settings = catalog.settings().current();
    for name in settings.uploads().into_iter().map(backup_entry_name) {
        let content = archive.read(&name).context(path.display())?;
        match (content, target) {
            (Some(content), Some(target)) => _ = Uploads::new(target).write(&content)?,
            (Some(_), None) => {}
            (None, Some(target)) => {
                Uploads::new(target).create_directory()?;
                eprintln!(
                    "Warning: the backup lacks an uploaded file of its managed settings. Before you start the broker, copy \
                     the original to {name} in the data directory, or override the managed object in the configuration file."
                );
            }
            (None, None) => bail!(
                "{}: the backup lacks the uploaded file {name}; without --verify, the rest can be restored",
                path.display()
            ),
        }
    }
    let mut disk = None::<Arc<dyn Disk>>;
    if let Some(target) = target {
        disk = Some(Arc::new(Directory::open(target)?));
    }
    let merge = Merge {
        sources: &archive.sources(),
        locations: &archive.locations().context(path.display())?,
        part,
        keeps_tombstones: false,
        now_ms: unix_millis(SystemTime::now()),
    };
    let bar = progress_bar("Reading stores");
    let (mut done, total) = (0, 2 * archive.manifest.bytes());
    let merged = merge.run(disk, &mut |bytes| {
        done += bytes;
        set_progress(&bar, done, total);
    });
    let merged = merged.context(path.display())?;
    let tenants = record_tenants(&mut catalog, &merged, archive.manifest.began_at);
    if let Some(target) = target {
        let access = ProtectedFile::at(target.join(ACCESS_ENTRY));
        access
            .write(|out| json::write(&catalog, out))
            .context(target.display())?;
        let bans = bans.unwrap_or_else(|| b"[]".into());
        ProtectedFile::at(target.join(BANS_ENTRY))
            .write_bytes(&bans)
            .context(target.display())?;
        if part != BackupPart::WHOLE {
            replace_file(&target.join(PART_FILE), format!("{part}\n").as_bytes())
                .context(target.display())?;
        }
    }
    if merged.damaged > 0 {
        let messages = count(merged.damaged, "queued message");
        eprintln!("Warning: left out {messages}, which the broker's disk had damaged.");
    }
    let feeds = match catalog.feed_ids().count() {
        0 => String::new(),
        1 => "1 managed queue or stream, ".into(),
        feeds => format!("{feeds} managed queues and streams, "),
    };
    let settings = match settings.objects().len() {
        0 => String::new(),
        objects => count(objects, "managed setting") + ", ",
    };
    let content = format!(
        "{}, {}, {}, {feeds}{settings}{} and {}",
        count(merged.sessions, "session"),
        count(merged.queued, "queued message"),
        count(merged.retained, "retained message"),
        count(catalog.user_count(), "managed user"),
        count(catalog.rule_count(), "managed rule"),
    );
    Ok((content, tenants))
}

fn describe_backup_origin(archive: &Archive) -> String {
    let manifest = &archive.manifest;
    let nodes: Vec<_> = manifest.stores.iter().map(|it| it.node.clone()).collect();
    let (time, software) = (format_utc(manifest.began_at), printable(&manifest.software));
    format!(
        "Backup of {} from {time}, by Dunlin {software}.\n",
        names(&nodes)
    )
}

fn next_steps(part: BackupPart, start: &str) -> String {
    let (all, others) = (part.count(), part.count() - 1);
    // The installed service needs no options, because `cluster init` finds its configuration.
    let options = start.strip_prefix("dunlin serve").unwrap_or_default();
    if part == BackupPart::WHOLE {
        format!(
            "Start the broker with `{start}`. To make it the first node of a cluster without cluster.secret, run \
             `dunlin cluster init{options}` before.\n"
        )
    } else if part.is_first() {
        format!(
            "Restore the other parts on their nodes. Without cluster.secret, then run \
             `dunlin cluster init --nodes {others}{options}` here. Clients are accepted when all {all} nodes are ready.\n"
        )
    } else {
        format!(
            "Let this node join the cluster of the node with part 1/{all}. Clients are accepted when all {all} nodes \
             are ready.\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_is_created_in_the_restored_directory() {
        let (start, first) = ("dunlin serve --data-dir x", "1/3".parse().unwrap());
        let whole = next_steps(BackupPart::WHOLE, start);
        assert!(whole.contains("`dunlin cluster init --data-dir x`"));
        assert!(next_steps(first, start).contains("`dunlin cluster init --nodes 2 --data-dir x`"));
        let installed = next_steps(BackupPart::WHOLE, "sudo systemctl start dunlin");
        assert!(installed.contains("`dunlin cluster init`"));
    }
}
