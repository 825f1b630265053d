//! Checks of the settings for the whole process and the cluster.

use std::path::Path;

use crate::broker::{Config, StoreKind};
use crate::default_data_dir;
use crate::schema::checker::Checker;
use crate::schema::tree::Origin;
use crate::sections::cluster::ClusterConfig;
use crate::sections::logging::LogDestination;

/// Minimum length of `cluster.secret` in characters.
const SECRET_MIN: usize = 32;

pub fn check(config: &Config, checker: &mut Checker<'_>) {
    if config.listeners.is_empty() {
        checker.report_error(
            "listeners",
            "is empty, so no client could connect; remove it to use the default",
        );
    }
    checker.check_whole_seconds("limits.keepalive", config.limits.keepalive);
    if let LogDestination::File(path) = &config.logging.destination
        && let Some(text) = checker.creation_error(path)
    {
        let text = format!("the log goes to stderr, because {text}");
        checker.report_warning("logging.destination", &text);
    }
    if let Some(path) = &config.pid_file
        && let Some(text) = checker.creation_error(path)
    {
        checker.report_warning("pid_file", &format!("will not be written: {text}"));
    }
    if config.store == StoreKind::Disk {
        check_data_dir(&config.data_dir, checker);
    }

    check_cluster(&config.cluster, checker);
}

fn check_data_dir(data_dir: &Path, checker: &mut Checker<'_>) {
    if checker.checks_files()
        && checker.origin("data_dir") == Origin::Default
        && let Some(other) = default_data_dir::rival(data_dir)
    {
        let key = if checker.is_mosquitto_conf {
            "persistence_location"
        } else {
            "data_dir"
        };
        let text = format!(
            "both {} and {} may have the data; choose one with `{key}`",
            data_dir.display(),
            other.display()
        );
        checker.report_error("data_dir", &text);
    }
    let Some(mut text) = checker.reason_directory_is_unwritable(data_dir) else {
        return;
    };
    if checker.is_mosquitto_conf {
        text = format!("cannot store sessions and messages: {text}");
        if checker.origin("data_dir") == Origin::Default {
            text += " by adding the line `persistence_location DIRECTORY`";
        }
        text += ". To lose them at each restart instead, add the line `persistence false`";
    }
    checker.report_error("data_dir", &text);
}

fn check_cluster(cluster: &ClusterConfig, checker: &mut Checker<'_>) {
    if cluster.token.is_some() && cluster.token_file.is_some() {
        let text = "conflicts with cluster.token; remove one of them";
        checker.report_error("cluster.token_file", text);
    }
    if cluster.min_copies.0 > Some(cluster.copies) {
        let text = "is more than cluster.copies; raise cluster.copies, or lower this value";
        checker.report_error("cluster.min_copies", text);
    }
    let Some(secret) = &cluster.secret else {
        return;
    };
    if secret.reveal().trim().len() < SECRET_MIN {
        let text = format!(
            "is too short; use at least {SECRET_MIN} random characters, for example from \
             `openssl rand -hex 32`"
        );
        checker.report_error("cluster.secret", &text);
    } else if cluster.join.is_empty() {
        let text = "needs cluster.join, the nodes that create the cluster together";
        checker.report_error("cluster.secret", text);
    } else if cluster.token.is_some() {
        checker.report_error(
            "cluster.token",
            "is not needed with cluster.secret; remove it",
        );
    } else if cluster.token_file.is_some() {
        checker.report_error(
            "cluster.token_file",
            "is not needed with cluster.secret; remove it",
        );
    }
}
