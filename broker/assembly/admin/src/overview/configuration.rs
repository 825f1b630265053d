//! Problems with the configuration of this node.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;

use crate::clients::bans;
use crate::context::Admin;

pub fn find(admin: &Admin) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(error) = admin.config.rejection() {
        let text = format!(
            "{error}. The broker keeps its previous configuration. Correct the error: without --fallback-config, it prevents a restart."
        );
        problems.push(admin.problem(
            AlarmKind::ConfigurationRejected,
            "Configuration rejected",
            text,
        ));
    }
    if let Some(error) = admin.catalog.settings.error() {
        let error = error.lines().next().unwrap_or_default();
        let text = format!(
            "{error}. The broker keeps trying, and a node of a cluster refuses new clients meanwhile. Correct the error, or run `dunlin config rollback`."
        );
        problems.push(admin.problem(
            AlarmKind::SettingsFailed,
            "Managed settings not applied",
            text,
        ));
    }
    problems.extend(bans::ineffective(admin));
    let pending = admin.config.pending_restart();
    if !pending.is_empty() && !admin.config.running().current.is_failover {
        let text = format!(
            "Restart the broker to apply these changes of its configuration: {}.",
            pending.join("; ")
        );
        problems.push(admin.problem(AlarmKind::RestartPending, "Restart pending", text));
    }
    problems
}
