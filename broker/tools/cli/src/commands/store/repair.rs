//! `dunlin store repair`.

use std::io;
use std::path::Path;

use dunlin_backup::complete_interrupted_restore;
use dunlin_data_dir::storage::repair::{CopyRole, Repair};
use dunlin_log::Directory;
use dunlin_managed::documents;

use crate::commands::output::print;
use crate::commands::owner::become_owner;
use crate::commands::progress::{progress_bar, set_progress};
use crate::error::{Context, Error, Result, bail, format_err};

const CLUSTER_NODE_ADVICE: &str = "This is a node of a cluster, so its store is unchanged. Start the node: it repairs its files from their \
                             replicas without a loss, and names this command if that is impossible. If the other nodes are lost, add --force";

/// Repairs the store, the managed users and the bans in a directory.
///
/// # Errors
/// The directory is in use or cannot be written, or something remains damaged.
pub fn repair(path: &Path, is_dry_run: bool, is_forced: bool) -> Result<()> {
    become_owner(path)?;
    if !is_dry_run {
        complete_interrupted_restore(path)?;
    }
    let directory = Directory::open(path)?;
    // A replica is converted with the data directory of its node.
    if !is_dry_run && CopyRole::of(path) != CopyRole::Replica {
        dunlin_migrate::files::convert(&directory).context(path.display())?;
    }
    let documents = documents::verify_access_and_ban_files(path, !is_dry_run);
    for file in &documents.repaired {
        print(&format!("damaged   {file}: its intact copy replaces it\n"))?;
    }
    repair_store(&directory, is_dry_run, is_forced)?;
    if documents.errors.is_empty() {
        return Ok(());
    }
    let remedy = match CopyRole::of(path) {
        CopyRole::Member => "Or start the node, which gets users and bans from the cluster",
        CopyRole::Only | CopyRole::Replica => {
            "A repair never removes users or bans, because that could admit more clients"
        }
    };
    bail!(
        "{}: {}. {remedy}",
        path.display(),
        documents.errors.join(". ")
    )
}

fn repair_store(directory: &Directory, is_dry_run: bool, is_forced: bool) -> Result<()> {
    let shown = directory.path().display();
    let failed = |error: io::Error| {
        format_err!(
            "{shown}: cannot repair the store: {error}. Remove the cause, and run the command again"
        )
    };
    let bar = progress_bar("Reading");
    let planned = Repair::plan(directory, &mut |percent| {
        set_progress(&bar, percent as u64, 100)
    });
    drop(bar);
    let Some(repair) = planned.map_err(failed)? else {
        return print(&format!(
            "{shown}: the store is intact, and needs no repair.\n"
        ));
    };
    print(&repair.report())?;
    let role = CopyRole::of(directory.path());
    if role == CopyRole::Member && !is_forced {
        if is_dry_run {
            return print(&format!("{CLUSTER_NODE_ADVICE}.\n"));
        }
        return Err(Error::new(CLUSTER_NODE_ADVICE));
    }
    repair.check_space().map_err(failed)?;
    if is_dry_run {
        return print(
            "Nothing was changed. Run the command without --dry-run to repair the store.\n",
        );
    }
    let kept = repair.apply().map_err(failed)?;
    print(&format!(
        "Repaired {shown}. The damaged files and this report are in {}.\n",
        kept.display()
    ))?;
    if role != CopyRole::Only {
        print("If another node has a current copy of this store, the cluster uses that one.\n")?;
    }
    Ok(())
}
