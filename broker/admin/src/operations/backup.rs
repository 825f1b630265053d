//! `backup`: streams a backup of the broker or of its whole cluster.

use dunlin_config::AdminRole;
use dunlin_subsystems::backup::{Backup, LocalStore};
use dunlin_subsystems::process::blocking::in_background;

use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::http::stream::{self, Download};
use crate::peers::uploads::fetch_uploads;
use crate::route::Route;

pub fn routes() -> Vec<Route> {
    let about = "Backup of all nodes, as a file for `dunlin restore`";
    vec![
        Route::post("backup", about, backup)
            .with_role(AdminRole::Admin)
            .audited_as_export(),
    ]
}

async fn backup(call: &Call) -> Answer<Download> {
    let backup = begin(&call.admin).await;
    let backup =
        backup.map_err(|error| reply::conflict(&format!("cannot make a backup: {error}")))?;
    Ok(stream::download(|output| backup.write(output)))
}

/// Begins a backup of all nodes.
///
/// # Errors
/// A store or an uploaded file is unavailable.
pub async fn begin(admin: &Admin) -> Result<Backup, String> {
    let local = LocalStore {
        storage: admin.storage.clone(),
        router: admin.router.clone(),
    };
    let access = admin.access.document();
    let settings = access.settings.current();
    let uploads = admin.uploads();
    fetch_uploads(&admin.cluster, &uploads, &settings)
        .await
        .map_err(|error| error.to_string())?;
    let files = in_background(move || uploads.backup_entries(settings.uploads()))
        .await
        .map_err(|error| error.to_string())?;
    let backup = Backup::begin(
        &admin.name,
        &admin.cluster,
        &local,
        &access,
        files,
        &admin.admissions,
    );
    backup.await.map_err(|error| error.to_string())
}
