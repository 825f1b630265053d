//! Options of `dunlin backup` and `dunlin restore`.

use std::path::PathBuf;

use clap::Args;
use dunlin_backup::BackupPart;

use super::api::ApiOptions;
use super::serve::ServeOptions;

/// Options of `dunlin backup`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct BackupOptions {
    /// File to create or replace, or - for standard output
    pub file: PathBuf,
    /// Save the data directory of a stopped broker instead of a running one
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["admin", "admin_cafile", "admin_token", "config"])]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Options of `dunlin restore`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct RestoreOptions {
    /// Backup to read, or - for standard input
    pub file: PathBuf,
    /// Only check that the backup can be restored, and show what it contains
    #[arg(long, conflicts_with = "replace")]
    pub verify: bool,
    /// Restore into a data directory that is not empty, and move its data into a subdirectory
    #[arg(long)]
    pub replace: bool,
    /// Restore only the sessions of part K, to spread a backup over the N nodes of a new cluster
    #[arg(long, value_name = "K/N")]
    pub part: Option<BackupPart>,
    #[command(flatten)]
    pub options: ServeOptions,
}
