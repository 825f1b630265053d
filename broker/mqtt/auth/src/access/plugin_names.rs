//! Names of the plugins of an access policy, for the causes of refusals.

use super::AccessPolicy;
use crate::{AccessRequest, Decision, Principal};

impl AccessPolicy {
    /// Names the ACL plugin that has just failed for a request, such as "plugin acl".
    ///
    /// A decision doesn't record which plugin made it, so if there are several ACL plugins, they are asked again. If
    /// none of them fails this time, all are named.
    pub fn failed_plugin_name(&self, principal: &Principal, request: &AccessRequest<'_>) -> String {
        let plugins = self
            .authorizers
            .iter()
            .filter(|it| it.plugin_name().is_some());
        let request = &super::tenant_view::request_without_tenant_prefix(principal, request);
        let has_several = plugins.clone().count() > 1;
        let mut asked = plugins.filter(|_| has_several);
        let failed =
            asked.find(|it| it.authorize(principal, request).decision == Decision::Unavailable);
        let name = format_plugin_names(failed.and_then(|it| it.plugin_name()).into_iter());
        name.or_else(|| format_plugin_names(self.acl_plugins()))
            .unwrap_or_else(|| "a plugin".into())
    }

    /// Names the ACL and filter plugins, which run for a client's messages, such as "plugins acl, json".
    pub fn message_plugin_names(&self) -> String {
        let filters = self.filters.iter().map(|filter| filter.name());
        match *self.acl_plugins().chain(filters).collect::<Vec<_>>() {
            [] => "plugins".into(),
            [name] => format!("plugin {name}"),
            ref names => format!("plugins {}", names.join(", ")),
        }
    }

    /// Returns the explanation for a request that is refused because no ACL plugin has allowed or denied it.
    pub fn no_decision_reason(&self) -> String {
        match format_plugin_names(self.acl_plugins()) {
            Some(names) => format!("no plugin allows it: no decision by {names}"),
            None => "no plugin allows it".into(),
        }
    }

    /// Returns a description of the rules that a client was granted at login, such as "the rules granted at login by
    /// plugin jwt".
    pub fn granted_rules_name(&self) -> String {
        match self.formatted_auth_plugin_names() {
            Some(names) => format!("the rules granted at login by {names}"),
            None => "the rules granted at login".into(),
        }
    }

    /// Names the auth plugins. Returns `None` if there are none.
    pub(super) fn formatted_auth_plugin_names(&self) -> Option<String> {
        format_plugin_names(self.authenticators.iter().filter_map(|it| it.plugin_name()))
    }

    fn acl_plugins(&self) -> impl Iterator<Item = &str> {
        self.authorizers.iter().filter_map(|it| it.plugin_name())
    }
}

/// Formats names as "plugin a or b". Returns `None` if there are none.
fn format_plugin_names<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names: Vec<_> = names.collect();
    (!names.is_empty()).then(|| format!("plugin {}", names.join(" or ")))
}
