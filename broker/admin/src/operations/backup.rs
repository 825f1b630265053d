//! `backup`: streams a backup of the broker or of its whole cluster.

use dunlin_config::AdminRole;
use dunlin_subsystems::backup::{Backup, LocalStore};

use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::stream::{self, Download};
use crate::route::Route;

pub fn routes() -> Vec<Route> {
    let about = "Backup of all nodes, as a file for `dunlin restore`";
    vec![Route::post("backup", about, backup).with_role(AdminRole::Admin)]
}

async fn backup(call: &Call) -> Answer<Download> {
    let admin = &call.admin;
    let local = LocalStore {
        storage: admin.storage.clone(),
        router: admin.router.clone(),
    };
    let access = admin.access.document();
    let backup = Backup::begin(
        &admin.name,
        &admin.cluster,
        &local,
        &access,
        &admin.admissions,
    )
    .await;
    let backup =
        backup.map_err(|error| reply::conflict(&format!("cannot make a backup: {error}")))?;
    Ok(stream::download(|output| backup.write(output)))
}
