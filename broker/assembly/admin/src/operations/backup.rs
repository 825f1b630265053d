//! `backup`: streams a backup of the broker or of its whole cluster.

use dunlin_backup::BANS_ENTRY;
use dunlin_catalog::Catalog;
use dunlin_data_dir::backup::{Backup, CatalogEntry, LocalStore};
use dunlin_os::blocking::in_background;

use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::http::stream::{self, Download};

/// Catalog and its uploaded files, as a backup saves them.
pub struct ManagedState {
    catalog: Catalog,
    files: Vec<(String, Vec<u8>)>,
    /// Reason why `files` is incomplete.
    pub lost_upload: Option<String>,
}

impl ManagedState {
    /// Reads the current state. Fetches uploaded files that this node has lost from the other nodes.
    pub async fn read(admin: &Admin) -> Self {
        let catalog = admin.catalog.current();
        let settings = catalog.settings().current();
        let uploads = admin.uploads();
        let fetched = admin.cluster.fetch_uploads(&uploads, &settings).await;
        let mut state = ManagedState {
            catalog,
            files: Vec::new(),
            lost_upload: fetched.err().map(|error| error.to_string()),
        };
        for digest in settings.uploads() {
            let uploads = uploads.clone();
            match in_background(move || uploads.backup_entry(digest)).await {
                Ok(entry) => state.files.push(entry),
                Err(error) => state.lost_upload = state.lost_upload.or(Some(error.to_string())),
            }
        }
        state
    }
}

pub async fn backup(call: &Call) -> Answer<Download> {
    let refusal = |error: &str| reply::conflict(&format!("cannot make a backup: {error}"));
    let managed = ManagedState::read(&call.admin).await;
    if let Some(error) = &managed.lost_upload {
        return Err(refusal(error));
    }
    let backup = begin(&call.admin, managed).await;
    let backup = backup.map_err(|error| refusal(&error))?;
    Ok(stream::download(|output| backup.write(output)))
}

/// Begins a backup of all nodes.
///
/// # Errors
/// A store is unavailable.
pub async fn begin(admin: &Admin, managed: ManagedState) -> Result<Backup, String> {
    let local = LocalStore {
        storage: admin.storage.clone(),
        router: admin.router.clone(),
    };
    let bans = admin.bans.encode_file(&managed.catalog);
    let catalog = in_background(move || CatalogEntry::new(managed.catalog)).await;
    let mut files = vec![(BANS_ENTRY.into(), bans)];
    files.extend(managed.files);
    let backup = Backup::begin(&admin.name, &admin.cluster, &local, catalog, files);
    backup.await.map_err(|error| error.to_string())
}
