//! Checks of tenants, and of the listeners that refer to them.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_topic::tenant;

use crate::broker::Config;
use crate::schema::checker::Checker;

pub fn check(config: &Config, checker: &mut Checker<'_>) {
    let (mut names, mut users) = (BTreeSet::new(), BTreeMap::new());
    for (at, entry) in config.tenants.iter().enumerate() {
        let key = format!("tenants[{at}].name");
        if !tenant::is_name(&entry.name) {
            checker.report_error(
                &key,
                &format!(
                    "must consist of 1 to {} letters, digits, - and _",
                    tenant::MAX_NAME_BYTES
                ),
            );
        } else if !names.insert(&entry.name) {
            checker.report_error(&key, "is used twice; choose another name");
        }
        for user in &entry.users {
            if let Some(other) = users.insert(user, &entry.name) {
                let problem = format!(
                    "{user:?} is already a user of {other:?}; for equal names in several tenants, create users named USER@TENANT"
                );
                checker.report_error(&format!("tenants[{at}].users"), &problem);
            }
        }
    }
    for (at, listener) in config.listeners.iter().enumerate() {
        if listener.mount_point.starts_with(tenant::PREFIX) {
            checker.report_error(
                &format!("listeners[{at}].mount_point"),
                "is reserved for tenants; set `tenant` instead",
            );
        }
        let (key, name) = (format!("listeners[{at}].tenant"), &listener.tenant);
        if name.is_empty() {
            continue;
        }
        if !names.contains(name) {
            checker.report_error(
                &key,
                &format!("names no tenant; add [[tenants]] with name = {name:?}"),
            );
        } else if !listener.mount_point.is_empty() {
            checker.report_error(
                &key,
                "has its own mount point; set either `tenant` or `mount_point`",
            );
        }
    }
}
