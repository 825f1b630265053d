//! `dunlin store`: inspects or repairs the data directory of a stopped broker.

mod check;
mod dump;
mod repair;

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use dunlin_data_dir::storage::repair::{advice, describe_lost_end, explain};
use dunlin_log::{Directory, EndState, LogEnd, RecoveryProgress};
use dunlin_managed::documents;
use dunlin_store::{StoreContents, inspect};
use dunlin_time::Clock;

use crate::arguments::StoreCommand;
use crate::commands::scrub;
use crate::error::{Context, Result, bail, format_err};

/// Interval between progress messages while a store is read.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Runs `dunlin store`.
///
/// # Errors
/// The directory contains no store, is in use or is damaged. The error suggests a fix.
pub fn store(command: &StoreCommand) -> Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    let written = match command {
        StoreCommand::Check { directory } => {
            let (contents, end) = read(directory, true)?;
            let now = Clock::resume(contents.state.clock()).now().wall;
            check::write(&mut out, directory, &contents, end, now)
        }
        StoreCommand::Dump {
            directory,
            payloads,
        } => {
            let (contents, _) = read(directory, false)?;
            dump::write(&mut out, &contents, *payloads)
        }
        StoreCommand::Scrub {
            directory,
            node,
            api,
        } => {
            let Some(directory) = directory else {
                return scrub::scrub_running_broker(api, node.as_deref());
            };
            expect_store(directory)?;
            return scrub::check_stopped_broker_directory(api, directory);
        }
        StoreCommand::Repair {
            directory,
            dry_run,
            force,
        } => {
            expect_store(directory)?;
            return repair::repair(directory, *dry_run, *force);
        }
    };
    match written.and_then(|()| out.flush()) {
        // The reader of the output, such as `head`, has closed the pipe.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result.context("cannot write the output"),
    }
}

fn read(path: &Path, checks_all: bool) -> Result<(StoreContents, EndState)> {
    expect_store(path)?;
    let directory = Directory::open(path)?;
    let mut last_message = Instant::now();
    let contents = inspect(&directory, &mut |progress| {
        if last_message.elapsed() >= PROGRESS_INTERVAL {
            last_message = Instant::now();
            print_progress(progress);
        }
    });
    let shown = path.display();
    let mut contents =
        contents.map_err(|error| format_err!("{shown}: {}", explain(&error, &directory)))?;
    dunlin_migrate::store::migrate_in_memory(&mut contents, Clock::start().read());
    let end = LogEnd::examine(&directory).context(&shown)?;
    if checks_all {
        let documents = documents::verify_access_and_ban_files(path, false);
        if let Some(error) = documents.errors.first() {
            bail!("{shown}: {error}");
        }
        let document = documents
            .repaired
            .first()
            .map(|file| format!("{file} is damaged or missing"));
        if let Some(damage) = describe_lost_end(&end).or(document) {
            bail!(
                "the store in {shown} failed the check: {damage}. {}",
                advice(path)
            );
        }
        let damaged = contents.damaged_backlogs(&directory);
        let damaged = damaged.with_context(|| format!("{shown}: cannot read a backlog"))?;
        if !damaged.is_empty() {
            let files = Vec::from_iter(
                damaged
                    .iter()
                    .map(|(file, messages)| format!("{messages} in {file}")),
            );
            bail!(
                "{shown}: queued messages are damaged: {}; the broker repairs them from a replica if there is one, or \
                 else drops them and delivers the others",
                files.join(", ")
            );
        }
    }
    Ok((contents, end.state))
}

/// Checks that the directory contains a store, in no newer layout than that of this release. Opening it would
/// otherwise create the directory and a lock file.
pub fn expect_store(path: &Path) -> Result<()> {
    let shown = path.display();
    let entries = fs::read_dir(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => format_err!(
            "{shown}: directory not found; use the data_dir of a \
                                        broker"
        ),
        ErrorKind::NotADirectory => format_err!(
            "{shown} is not a directory; use the data_dir of a \
                                             broker"
        ),
        _ => format_err!("{shown}: cannot read the directory: {error}"),
    })?;
    dunlin_migrate::files::is_converted(path).context(&shown)?;
    let is_ours = |name: &Path| name == "lock" || name.extension().is_some_and(|end| end == "log");
    let mut names = entries.flatten().map(|entry| entry.file_name());
    if names.any(|name| is_ours(Path::new(&name))) {
        Ok(())
    } else {
        Err(format_err!(
            "{shown} is not a data directory; use the data_dir of a broker"
        ))
    }
}

fn print_progress(progress: RecoveryProgress) {
    let percent = progress.bytes * 100 / progress.total_bytes.max(1);
    eprintln!("reading: {percent} %, {} records", progress.records);
}
