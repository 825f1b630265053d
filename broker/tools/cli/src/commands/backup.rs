//! `dunlin backup`: saves a running broker or cluster, or the data directory of a stopped broker.

use std::fs::{self, File};
use std::io::{self, ErrorKind, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use dunlin_api::operations::BACKUP;
use dunlin_backup::{
    ACCESS_ENTRY, BANS_ENTRY, CHUNK_BYTES, Encoder, Entry, FileError, Manifest, SavedStore, chunks,
    complete_interrupted_restore, verify,
};
use dunlin_catalog::files::Selection;
use dunlin_data_dir::backup::CatalogEntry;
use dunlin_data_dir::storage::repair::{describe_lost_end, explain};
use dunlin_log::{Directory, Disk, LogEnd, inspect, is_segment};
use dunlin_managed::bans::file as bans_file;
use dunlin_managed::catalog::file as catalog_file;
use dunlin_managed::uploads::Uploads;
use dunlin_process::version;
use dunlin_text::display::format_bytes;
use dunlin_text::timestamps::unix_millis;
use serde_json::json;

use super::api_client::ApiClient;
use super::output::{count, names, print};
use super::progress::{progress_bar, set_progress};
use super::store::expect_store;
use crate::arguments::{ApiOptions, BackupOptions};
use crate::error::{Context, Result, bail, format_err};

/// Runs `dunlin backup`.
///
/// # Errors
/// A store is unavailable, or the file cannot be written. An existing file is then unchanged.
pub fn backup(options: &BackupOptions) -> Result<()> {
    let (path, started) = (&options.file, Instant::now());
    let save = |output: &mut dyn Write| match &options.data_dir {
        Some(data) => save_directory(data, output),
        None => download(&options.api, output),
    };
    let is_standard_output = path == Path::new("-");
    let manifest = if is_standard_output {
        let mut output = io::stdout().lock();
        if output.is_terminal() {
            bail!(
                "cannot write a binary backup to a terminal; redirect the output, or name a file"
            );
        }
        let manifest = save(&mut output)?;
        output.flush().map_err(FileError::Write)?;
        manifest
    } else {
        let mut draft = TemporaryBackupFile::create(path)?;
        let manifest = save(&mut draft.file)?;
        draft.rename(path).context(path.display())?;
        manifest
    };
    let nodes: Vec<_> = manifest.stores.iter().map(|it| it.node.clone()).collect();
    let (bytes, began_at) = (manifest.bytes(), manifest.began_at);
    let summary = if options.api.json {
        json!({ "nodes": nodes, "bytes": bytes, "began_at": began_at }).to_string()
    } else {
        let (stores, seconds) = (count(nodes.len(), "store"), started.elapsed().as_secs_f64());
        let (nodes, size) = (names(&nodes), format_bytes(bytes));
        format!("Saved {stores} ({nodes}): {size} in {seconds:.1} s.")
    };
    if is_standard_output {
        eprintln!("{summary}");
        return Ok(());
    }
    print(&format!("{summary}\n"))
}

fn download(api: &ApiOptions, output: &mut dyn Write) -> Result<Manifest> {
    let input = ApiClient::new(api)?.download(BACKUP)?;
    let bar = progress_bar("Saving");
    match verify(input, output, &mut |done, total| {
        set_progress(&bar, done, total)
    }) {
        Ok((manifest, _)) => Ok(manifest),
        Err(FileError::Truncated(_)) => Err(format_err!(
            "the broker has closed the connection before the backup was complete; see its log"
        )),
        Err(error) => Err(error.into()),
    }
}

fn save_directory(data: &Path, output: &mut dyn Write) -> Result<Manifest> {
    expect_store(data)?;
    complete_interrupted_restore(data)?;
    let directory = Directory::open(data)
        .map_err(|error| format_err!("{error}. To save a running broker, leave out --data-dir"))?;
    // Refuses to back up a damaged log, because `dunlin restore` could not read it.
    if let Err(error) = inspect(&directory, &mut |_, _| Ok(()), &mut |_| ())
        && error.is_damage()
    {
        bail!("{}: {}", data.display(), explain(&error, &directory));
    }
    let end = LogEnd::examine(&directory).context(data.display())?;
    if let Some(damage) = describe_lost_end(&end) {
        eprintln!("warning: {damage}. The backup lacks acknowledged changes");
    }
    let store = SavedStore {
        id: 0,
        node: data.display().to_string(),
        begin: None,
    };
    let mut files = directory.list().context(data.display())?;
    files.retain(|name| is_segment(name));
    files.sort_unstable();
    let mut entries = Vec::new();
    for name in &files {
        let path = data.join(name);
        entries.push(store.file(name, path.metadata().context(path.display())?.len()));
    }
    let mut contents = Vec::new();
    let catalog =
        catalog_file::read(data, Selection::All).context(data.join(ACCESS_ENTRY).display())?;
    let access = catalog_file::exists(data).then(|| CatalogEntry::new(catalog.clone()));
    entries.extend(access.as_ref().map(CatalogEntry::entry));
    let bans = bans_file::file_with_redundant_copy(&bans_file::path(data));
    let bans = bans.read_bytes().context(bans.path().display())?;
    if let Some(content) = bans {
        let bytes = content.len() as u64;
        entries.push(Entry {
            name: BANS_ENTRY.into(),
            bytes,
        });
        contents.push(content);
    }
    let settings = catalog.settings().current();
    for digest in settings.uploads() {
        let (name, content) = Uploads::new(data).backup_entry(digest)?;
        let bytes = content.len() as u64;
        entries.push(Entry { name, bytes });
        contents.push(content);
    }
    let manifest = Manifest {
        began_at: unix_millis(SystemTime::now()),
        software: version::TEXT.into(),
        stores: vec![store],
        entries,
    };
    if data.join("cluster").exists() {
        eprintln!(
            "Warning: this is a node of a cluster, and the backup has only its own sessions and retained messages. To save \
             those of all nodes, back up the running cluster."
        );
    }
    let (mut encoder, start) = Encoder::start(&manifest);
    output.write_all(&start).map_err(FileError::Write)?;
    let bar = progress_bar("Saving");
    let mut buffer = vec![0; CHUNK_BYTES];
    let (mut done, total) = (0, manifest.bytes());
    for (name, entry) in files.iter().zip(&manifest.entries) {
        let path = data.join(name);
        let mut file = File::open(&path).context(path.display())?;
        for (_, length) in chunks(entry.bytes) {
            let chunk = &mut buffer[..length];
            file.read_exact(chunk).context(path.display())?;
            output
                .write_all(&encoder.data(chunk))
                .map_err(FileError::Write)?;
            done += length as u64;
            set_progress(&bar, done, total);
        }
    }
    if let Some(access) = access {
        let written = access.write_chunks(|chunk| output.write_all(&encoder.data(chunk)));
        written.map_err(FileError::Write)?;
    }
    for chunk in contents
        .iter()
        .flat_map(|content| content.chunks(CHUNK_BYTES))
    {
        output
            .write_all(&encoder.data(chunk))
            .map_err(FileError::Write)?;
    }
    output.write_all(&encoder.end()).map_err(FileError::Write)?;
    Ok(manifest)
}

/// Temporary file that only its owner can read. It is unlinked on drop, unless it was renamed.
pub struct TemporaryBackupFile {
    pub file: File,
    path: PathBuf,
}

impl TemporaryBackupFile {
    /// Creates a temporary file in the directory of `target`.
    ///
    /// # Errors
    /// The directory cannot be written, or `target` is something that a file must not replace, such as a device.
    pub fn create(target: &Path) -> Result<Self> {
        if target.metadata().is_ok_and(|it| !it.is_file()) {
            let target = target.display();
            bail!("{target} is not a regular file; use - for standard output");
        }
        let mut path = target.as_os_str().to_owned();
        path.push(format!(".{}.partial", std::process::id()));
        let path = PathBuf::from(path);
        // Removes a leftover temporary file: in containers, a killed command may have had the same process ID.
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("{}: {error}", target.display())
            }
            _ => {}
        }
        let file = dunlin_os::private::create_new(&path).context(target.display())?;
        Ok(TemporaryBackupFile { file, path })
    }

    fn rename(self, target: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, target)?;
        dunlin_os::directory::sync_parent(target)
    }
}

impl Drop for TemporaryBackupFile {
    fn drop(&mut self) {
        // The error is ignored, because the temporary path no longer exists after a rename.
        let _ = fs::remove_file(&self.path);
    }
}
