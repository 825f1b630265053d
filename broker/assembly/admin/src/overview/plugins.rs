//! Problems of plugins.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_plugin_loader::plugins::PluginStats;

use crate::context::Admin;
use crate::plugin_state::is_paused_only_for_some_users;

/// Maximum number of tenants of a failing plugin that are named. The others are only counted.
const MAX_NAMED_TENANTS: usize = 3;

/// Finds plugins that fail.
pub fn find(admin: &Admin) -> Vec<Problem> {
    let plugins = admin.listeners.borrow().plugins().stats();
    let active = plugins.into_iter().filter(|plugin| !plugin.is_shadow);
    active.filter_map(failing_plugin).collect()
}

/// Reports a plugin that is paused, or that cannot fetch a key set.
fn failing_plugin(plugin: PluginStats) -> Option<Problem> {
    let mut scope = paused_tenants_suffix(&plugin.paused_tenants, plugin.is_paused_outside_tenants);
    let text = if plugin.breaker == "closed" {
        format!(
            "Cannot fetch {}. Only keys that were fetched earlier verify tokens. The broker keeps trying.",
            plugin.key_set_failure?
        )
    } else if is_paused_only_for_some_users(&plugin) {
        scope.push_str(" for some users");
        "The plugin failed repeatedly for clients with the same address and user name, if any, and is paused for them. \
         It still serves other clients. See the log for the errors. A changed file is loaded immediately."
            .to_owned()
    } else {
        "The plugin failed repeatedly and is paused. Requests that need it are refused until then, and it \
         derives no messages. See the log for the errors. A changed file is loaded immediately."
            .to_owned()
    };
    let title = format!("Plugin \"{}\" is failing{scope}", plugin.name);
    Some(Problem::new(
        AlarmKind::PluginFailing,
        &plugin.name,
        title,
        text,
        &["bridges"],
    ))
}

/// Returns a suffix such as " for tenants a, b" for the problem title "Plugin … is failing". Returns an empty string if
/// the plugin is not paused for any tenant.
fn paused_tenants_suffix(tenants: &[String], is_paused_outside_tenants: bool) -> String {
    let mut scope = match tenants {
        [] => return String::new(),
        [tenant] => format!(" for tenant {tenant}"),
        _ if tenants.len() <= MAX_NAMED_TENANTS => {
            format!(" for tenants {}", tenants.join(", "))
        }
        _ => {
            let (named, others) = tenants.split_at(MAX_NAMED_TENANTS);
            format!(
                " for tenants {} and {} more",
                named.join(", "),
                others.len()
            )
        }
    };
    if is_paused_outside_tenants {
        scope.push_str(", and outside the tenants");
    }
    scope
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_plugin_names_its_tenants() {
        let tenants = ["a", "b", "c", "d", "e"].map(String::from);
        assert_eq!(paused_tenants_suffix(&[], true), "");
        assert_eq!(paused_tenants_suffix(&tenants[..1], false), " for tenant a");
        assert_eq!(
            paused_tenants_suffix(&tenants[..2], false),
            " for tenants a, b"
        );
        assert_eq!(
            paused_tenants_suffix(&tenants, true),
            " for tenants a, b, c and 2 more, and outside the tenants"
        );
    }

    #[test]
    fn a_pause_for_some_users_is_not_reported_as_a_pause_for_all() {
        let problem = |tenants: &[&str], is_paused_outside_tenants| {
            let plugin = PluginStats {
                name: "p".into(),
                breaker: "open",
                paused_tenants: tenants.iter().map(ToString::to_string).collect(),
                is_paused_outside_tenants,
                ..PluginStats::default()
            };
            failing_plugin(plugin).expect("a problem")
        };
        let users = problem(&[], false);
        assert_eq!(users.title, "Plugin \"p\" is failing for some users");
        assert!(users.text.contains("still serves other clients"));
        assert_eq!(problem(&[], true).title, "Plugin \"p\" is failing");
        assert_eq!(
            problem(&["a"], false).title,
            "Plugin \"p\" is failing for tenant a"
        );
    }
}
