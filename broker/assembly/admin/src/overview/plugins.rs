//! Problems of plugins.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_plugin_loader::plugins::PluginStats;

use crate::context::Admin;
use crate::plugin_state::is_paused_only_for_some_users;

/// Maximum number of tenants of a failing plugin that are named. The others are only counted.
const MAX_NAMED_TENANTS: usize = 3;

/// Finds plugins that fail, and plugins whose login service is unavailable.
pub fn find(admin: &Admin) -> Vec<Problem> {
    let plugins = admin.listeners.borrow().plugins().stats();
    plugins.iter().flat_map(problems_of).collect()
}

fn problems_of(plugin: &PluginStats) -> Vec<Problem> {
    if plugin.is_shadow {
        return Vec::new();
    }
    let problems = [failing_plugin(plugin), login_outage(plugin)];
    problems.into_iter().flatten().collect()
}

/// Reports an auth plugin that runs, but cannot check most of its logins.
fn login_outage(plugin: &PluginStats) -> Option<Problem> {
    let name = &plugin.name;
    let cause = plugin.login_outage.as_ref()?;
    let title = format!("Plugin \"{name}\" cannot check logins");
    let text = format!(
        "Most logins that need the plugin fail. Check its login service, database or identity provider, and the network \
         to it. Latest error: {cause}"
    );
    Some(Problem::new(
        AlarmKind::LoginUnavailable,
        name,
        title,
        text,
        &["bridges"],
    ))
}

/// Reports a plugin that is paused, keeps failing, or cannot fetch a key set.
fn failing_plugin(plugin: &PluginStats) -> Option<Problem> {
    let mut scope = paused_tenants_suffix(&plugin.paused_tenants, plugin.is_paused_outside_tenants);
    let state = if is_paused_only_for_some_users(plugin) {
        scope.push_str(" for some users");
        "The plugin failed repeatedly for clients with the same address and user name, if any, and is paused for them. \
         It still serves other clients."
    } else if plugin.breaker != "closed" {
        "The plugin failed repeatedly and is paused. Requests that need it are refused until then, and it derives no \
         messages."
    } else if plugin.recurring_fault.is_some() {
        "Calls of the plugin keep failing."
    } else {
        return missing_keys(plugin);
    };
    let mut text =
        format!("{state} See the log for the errors. A changed file is loaded immediately.");
    if let Some(fault) = &plugin.recurring_fault {
        text.push_str(" Latest error: ");
        text.push_str(fault);
    }
    Some(failure(&plugin.name, &scope, text))
}

/// Reports a key set that cannot be fetched, unless the resulting outage of logins is reported.
fn missing_keys(plugin: &PluginStats) -> Option<Problem> {
    if plugin.login_outage.is_some() {
        return None;
    }
    let text = format!(
        "Cannot fetch {}. Only keys that were fetched earlier verify tokens. The broker keeps trying.",
        plugin.key_set_failure.as_ref()?
    );
    Some(failure(&plugin.name, "", text))
}

fn failure(name: &str, scope: &str, text: String) -> Problem {
    let title = format!("Plugin \"{name}\" is failing{scope}");
    Problem::new(AlarmKind::PluginFailing, name, title, text, &["bridges"])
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

    /// Returns the kind and text of each problem of a plugin that works, except for what `change` does.
    fn problems(change: impl FnOnce(&mut PluginStats)) -> Vec<String> {
        let mut plugin = PluginStats {
            breaker: "closed",
            ..PluginStats::default()
        };
        change(&mut plugin);
        let describe = |problem: Problem| format!("{}: {}", problem.kind.unwrap(), problem.text);
        problems_of(&plugin).into_iter().map(describe).collect()
    }

    #[test]
    fn recurring_faults_are_one_problem_in_each_state_of_the_breaker() {
        for breaker in ["open", "half-open", "closed"] {
            let found = problems(|plugin| {
                plugin.breaker = breaker;
                plugin.recurring_fault = Some("trap: unreachable".into());
            });
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].starts_with("plugin_failing"), "{found:?}");
            assert!(found[0].ends_with("trap: unreachable"), "{found:?}");
        }
    }

    #[test]
    fn missing_keys_are_one_problem_also_if_logins_fail() {
        for (outage, kind) in [
            (None, "plugin_failing"),
            (Some("status 503"), "login_unavailable"),
        ] {
            let found = problems(|plugin| {
                plugin.key_set_failure = Some("status 503".into());
                plugin.login_outage = outage.map(Into::into);
            });
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].starts_with(kind), "{found:?}");
            assert!(found[0].contains("status 503"), "{found:?}");
        }
    }

    #[test]
    fn shadows_have_no_problems() {
        let found = problems(|plugin| {
            plugin.is_shadow = true;
            plugin.breaker = "open";
            plugin.login_outage = Some("status 500".into());
        });
        assert!(found.is_empty(), "{found:?}");
    }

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
            failing_plugin(&plugin).expect("a problem")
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
