//! Makes scheduled backups, and selects the node for each.
//!
//! When a backup is due, each node reads the gauges of the others, and all choose the same node from them. Nodes exchange
//! ages instead of times, so their clocks may differ. Nodes that disagree cause an additional backup, which is harmless.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use dunlin_api::cluster::Member;
use dunlin_api::operations::{STATS, Stats};
use dunlin_data_dir::backup::{BackupDirectory, SavedBackup};
use tokio::time::sleep;

use super::backup::{ManagedState, begin};
use crate::context::Admin;
use crate::metrics::backups::{AGE, FAILING, INTERVAL, LAST_BYTES, RUNNING};
use crate::peers::request::NodeRequest;

/// Interval between checks of the settings and the schedule.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest additional pause between requests to the other nodes while a backup is due.
const MAX_POLL_DELAY: Duration = Duration::from_secs(10);
/// Longest time for which a backup waits for nodes that are unreachable or not ready, as in a restart.
const MAX_WAIT_FOR_NODES: Duration = Duration::from_secs(60);

/// State of the scheduled backups on the other nodes.
#[derive(Default)]
struct OtherNodes {
    /// Age of each node's newest backup.
    ages: Vec<Duration>,
    is_any_running: bool,
    is_any_unready: bool,
    /// Whether a node comes before this one, and has not failed to make the backup.
    is_any_preferred: bool,
}

/// Makes the backups that are due. Only returns in a failover instance, which makes none.
pub async fn run(admin: Rc<Admin>) {
    if admin.config.running().at_start.is_failover {
        return;
    }
    let schedule = &admin.live_stats.backups;
    let mut listed_path = None;
    loop {
        let running = admin.config.running();
        let settings = &running.current.config.backup;
        let directory =
            BackupDirectory::new(&running.current.config, &running.at_start.config.data_dir);
        schedule.borrow_mut().interval = settings.interval;
        let was_due = !schedule.borrow().overdue(Instant::now()).is_zero();
        let is_listed = listed_path.as_deref() == Some(directory.path());
        if settings.interval.is_zero() {
            schedule.borrow_mut().directory_error = None;
        } else if is_listed && !was_due {
            // The disk of the backups may sleep until the next one.
        } else if !check_directory(&admin, &directory).await {
            listed_path = None;
        } else if !is_listed {
            let newest = directory.newest().await;
            schedule
                .borrow_mut()
                .resume(newest, Instant::now(), SystemTime::now());
            listed_path = Some(directory.path().to_owned());
        }
        let is_due = schedule.borrow_mut().update(Instant::now());
        // The first check is skipped, so that the other nodes can apply changed settings too.
        if is_due && was_due {
            let others = ask_other_nodes(&admin, settings.node.as_deref()).await;
            if is_own_turn(&admin, &others) {
                attempt(&admin, &directory).await;
            }
            let age = schedule.borrow().recent_age(Instant::now());
            if let Some(age) = age {
                directory.delete_incomplete_older_than(age).await;
            }
        }
        let overdue = schedule.borrow().overdue(Instant::now());
        if is_due || !overdue.is_zero() {
            sleep(CHECK_INTERVAL + (overdue / 10).min(MAX_POLL_DELAY)).await;
        } else {
            admin.router.ticks().next(CHECK_INTERVAL).await;
        }
    }
}

/// Records and returns whether the directory is still the one with this node's backups.
async fn check_directory(admin: &Admin, directory: &BackupDirectory) -> bool {
    let checked = directory.check().await;
    let error = checked.map_err(|error| format!("{}: {error}", directory.path().display()));
    let mut schedule = admin.live_stats.backups.borrow_mut();
    if let Err(error) = &error
        && schedule.directory_error.is_none()
    {
        tracing::warn!(%error, "cannot use backup.directory, so this node saves no backups until it returns");
    }
    schedule.directory_error = error.err();
    schedule.directory_error.is_none()
}

/// Records the backups of the other nodes, and returns whether this node should make one now.
fn is_own_turn(admin: &Admin, others: &OtherNodes) -> bool {
    let now = Instant::now();
    let mut schedule = admin.live_stats.backups.borrow_mut();
    for &age in &others.ages {
        schedule.record_remote(age, now);
    }
    if !schedule.update(now) || others.is_any_running || admin.is_stopping.get() {
        return false;
    }
    if schedule.error().is_some() {
        return schedule.is_retry_due(now);
    }
    let are_all_ready = !others.is_any_unready && admin.unready_reason().is_none();
    let has_waited = schedule.overdue(now) >= schedule.interval.min(MAX_WAIT_FOR_NODES);
    !others.is_any_preferred && (are_all_ready || has_waited)
}

/// Reads the gauges of the other nodes. `preferred` is the value of `backup.node`.
async fn ask_other_nodes(admin: &Admin, preferred: Option<&str>) -> OtherNodes {
    let mut others = OtherNodes::default();
    let Some(status) = admin.cluster.brief_status().await else {
        return others;
    };
    let mut nodes = status.nodes;
    nodes.retain(|node| !node.failover_instance);
    nodes.sort_by_cached_key(|node| {
        (
            Some(&*node.name) != preferred,
            node.name.clone(),
            node.id.clone(),
        )
    });
    let mut is_before_this_node = true;
    for node in &nodes {
        if node.this {
            is_before_this_node = false;
            continue;
        }
        let Some(stats) = fetch_stats(admin, node).await else {
            others.is_any_unready = true;
            continue;
        };
        let gauge = |name: &str| {
            stats
                .gauges
                .get(name)
                .and_then(serde_json::Value::as_f64)
                .unwrap_or(0.0)
        };
        if gauge(LAST_BYTES) > 0.0 {
            others.ages.extend(Duration::try_from_secs_f64(gauge(AGE)));
        }
        others.is_any_unready |= !stats.ready;
        others.is_any_running |= gauge(RUNNING) > 0.0;
        // A node with a longer interval does not regard the backup as due.
        let own_interval = admin.live_stats.backups.borrow().interval.as_secs_f64();
        let has_schedule = gauge(INTERVAL) > 0.0 && gauge(INTERVAL) <= own_interval;
        if is_before_this_node && has_schedule {
            others.is_any_preferred |= gauge(FAILING) == 0.0;
        }
    }
    others
}

async fn fetch_stats(admin: &Admin, node: &Member) -> Option<Stats> {
    if node.status == "down" {
        return None;
    }
    let request = NodeRequest::from_this_node(STATS);
    request
        .send_to(&admin.cluster, &node.id)
        .await
        .ok()?
        .parse()
}

async fn attempt(admin: &Admin, directory: &BackupDirectory) {
    let schedule = &admin.live_stats.backups;
    schedule.borrow_mut().is_running = true;
    let result = save(admin, directory).await;
    match &result {
        Ok(saved) => {
            tracing::info!(path = %saved.path.display(), bytes = saved.bytes, "scheduled backup saved")
        }
        Err(error) => tracing::warn!(%error, "cannot make a scheduled backup, retrying"),
    }
    schedule.borrow_mut().record_attempt(result, Instant::now());
}

async fn save(admin: &Admin, directory: &BackupDirectory) -> Result<SavedBackup, String> {
    let managed = ManagedState::read(admin).await;
    if let Some(lost) = managed.lost_upload.clone() {
        return Err(match save_incomplete(admin, directory, managed).await {
            Ok(path) => format!("{lost}; {} has everything else", path.display()),
            Err(error) => format!("{lost}; a backup without it has failed too: {error}"),
        });
    }
    let saved = directory.save(begin(admin, managed).await?).await;
    saved.map_err(|error| format!("{}: {error}", directory.path().display()))
}

/// Saves a backup that lacks an uploaded file, at most once per interval. Returns the path of the newest one.
async fn save_incomplete(
    admin: &Admin,
    directory: &BackupDirectory,
    managed: ManagedState,
) -> Result<PathBuf, String> {
    let schedule = &admin.live_stats.backups;
    if let Some(path) = schedule.borrow().recent_incomplete(Instant::now()) {
        return Ok(path.to_owned());
    }
    let saved = directory
        .save_incomplete(begin(admin, managed).await?)
        .await;
    let path = saved.map_err(|error| format!("{}: {error}", directory.path().display()))?;
    schedule
        .borrow_mut()
        .record_incomplete(path.clone(), Instant::now());
    Ok(path)
}
