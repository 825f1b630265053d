//! Access rules from the claims of a token.

use dunlin_emqx_logins::find_placeholder;
use dunlin_sdk::{Permission, Rule, json, log, topic};
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of access rules that the broker accepts from a plugin for one client.
const MAX_RULES: usize = 1024;

/// Sources of a client's access rules.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rules {
    claim: Option<String>,
    #[serde(default)]
    templates: Vec<Template>,
}

/// Rule template. Its topic filter may contain claims as placeholders.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Template {
    permission: String,
    filter: String,
}

impl Rules {
    /// Checks that all templates can produce valid rules.
    ///
    /// # Errors
    /// Describes the first invalid template.
    pub fn check(&self) -> Result<(), String> {
        for template in &self.templates {
            let Template { permission, filter } = template;
            if Permission::from_name(permission).is_none() {
                return Err(format!("{permission:?} is not a permission"));
            }
            if find_placeholder(filter).is_some() {
                log::warn(format!(
                    "`rules.templates`: {filter:?} has `${{`, which is compared as text: write `%u`, `%c` or `%{{CLAIM}}`"
                ));
            }
            // A placeholder is a single level, even if the name of the claim contains slashes.
            let mut example = filter.clone();
            while let Some((start, end, _)) = placeholder(&example) {
                example.replace_range(start..end, "x");
            }
            let levels = example.split('/');
            if !topic::is_filter(&example) || levels.into_iter().any(|level| level.contains("%{")) {
                return Err(format!(
                    "{filter:?} is not a topic filter in which claims are whole levels"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether a claim is a source of rules.
    pub(crate) fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    /// Returns the rules for the claims of a token.
    ///
    /// # Errors
    /// If there are too many rules or a rule is invalid. The token must then be refused, because an omitted rule could
    /// be a denial.
    pub fn for_claims(&self, claims: &Value) -> Result<Vec<Rule>, String> {
        let mut rules = Vec::new();
        if let Some(value) = self.claim.as_ref().and_then(|name| claim(claims, name)) {
            if value[0]["action"].is_string() && value[0]["filter"].is_null() {
                let problem = "the token has rules for EMQX: remove `rules`, and name the claim in `emqx.acl_name`";
                return Err(problem.into());
            }
            rules = json::rules(value).map_err(|error| format!("rules of the token: {error}"))?;
        }
        // Among ordered rules the first match decides, so the token's rules would override the templates.
        let is_denial = |template: &Template| {
            Permission::from_name(&template.permission) == Some(Permission::Deny)
        };
        if rules.first().is_some_and(Rule::is_reserved) && self.templates.iter().any(is_denial) {
            let problem = "the token has ordered rules, which would override the denials in `rules.templates`: \
                           send unordered ones";
            return Err(problem.into());
        }
        for template in &self.templates {
            template.expand(claims, &mut rules)?;
            if rules.len() > MAX_RULES {
                return Err("the token results in more than 1,024 rules".into());
            }
        }
        Ok(rules)
    }
}

impl Template {
    fn expand(&self, claims: &Value, rules: &mut Vec<Rule>) -> Result<(), String> {
        let permission = Permission::from_name(&self.permission).ok_or("checked before")?;
        let mut filters = vec![self.filter.clone()];
        while let Some((start, _, name)) = placeholder(&filters[0]) {
            let name = name.to_owned();
            let values: Vec<String> = match claim(claims, &name) {
                Some(value) => json::texts(value).collect(),
                None => Vec::new(),
            };
            let fits = if start == 0 && permission != Permission::Deny {
                topic::is_first_level
            } else {
                topic::is_level
            };
            let (valid, invalid): (Vec<_>, Vec<_>) = values
                .iter()
                .partition(|value| fits(value) && !looks_like_placeholder(value));
            if permission == Permission::Deny && values.is_empty() {
                return Err(format!("claim `{name}` has no value for {:?}", self.filter));
            }
            if !invalid.is_empty() {
                let filter = &self.filter;
                let problem = format!("a value of claim `{name}` cannot be a level of {filter:?}");
                if permission == Permission::Deny {
                    return Err(problem);
                }
                log::debug(format!("{problem}, ignoring it"));
            }
            filters = filters
                .iter()
                .flat_map(|filter| valid.iter().map(|value| replace_placeholder(filter, value)))
                .take(MAX_RULES + 1)
                .collect();
            if filters.is_empty() {
                return Ok(());
            }
        }
        for filter in filters {
            let rule = Rule { permission, filter };
            if rule.is_reserved() && rule.filter != self.filter {
                return Err(format!(
                    "the claims turn {:?} into `{}`, which Dunlin reserves",
                    self.filter, rule.filter
                ));
            }
            rules.push(rule);
        }
        Ok(())
    }
}

/// Returns a claim by name. Names that start with a slash are JSON pointers (RFC 6901).
pub(crate) fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if name.starts_with('/') {
        claims.pointer(name)
    } else {
        claims.get(name)
    }
}

/// Returns whether the value would be interpreted as a placeholder, by the broker or during further replacements.
fn looks_like_placeholder(value: &str) -> bool {
    value.contains("%u") || value.contains("%c") || value.contains("%{")
}

/// Replaces the first placeholder in a filter.
fn replace_placeholder(filter: &str, value: &str) -> String {
    let mut filter = filter.to_owned();
    if let Some((start, end, _)) = placeholder(&filter) {
        filter.replace_range(start..end, value);
    }
    filter
}

/// Finds the first `%{name}` that is a whole level.
fn placeholder(filter: &str) -> Option<(usize, usize, &str)> {
    let start = if filter.starts_with("%{") {
        0
    } else {
        filter.find("/%{")? + 1
    };
    let end = start + filter[start..].find('}')? + 1;
    let is_whole_level = matches!(filter.as_bytes().get(end), None | Some(b'/'));
    is_whole_level.then(|| (start, end, &filter[start + 2..end - 1]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rules(json: Value) -> Rules {
        serde_json::from_value(json).unwrap()
    }

    fn filters(templates: Value, claims: Value) -> Result<Vec<String>, String> {
        let rules = rules(json!({"templates": templates}));
        rules.check()?;
        Ok(rules
            .for_claims(&claims)?
            .into_iter()
            .map(|rule| rule.filter)
            .collect())
    }

    #[test]
    fn list_claim_expands_to_one_rule_per_value() {
        let templates = json!([{"permission": "read", "filter": "%{site}/a/%{/x/groups}/#"}]);
        let claims = json!({"site": "s", "x": {"groups": ["g", "h", 1]}});
        let value = filters(templates, claims).unwrap();
        assert_eq!(value, ["s/a/g/#", "s/a/h/#", "s/a/1/#"]);
    }

    #[test]
    fn claim_values_cannot_add_wildcards() {
        let template = |permission| json!([{"permission": permission, "filter": "d/%{sub}/#"}]);
        for value in ["+", "#", "a/b", "%u", "%c", "a%c", "%{other}"] {
            let claims = json!({"sub": value, "other": "#"});
            assert_eq!(
                filters(template("read"), claims.clone()),
                Ok(vec![]),
                "{value}"
            );
            assert!(filters(template("deny"), claims).is_err(), "{value}");
        }
        assert_eq!(filters(template("read"), json!({})), Ok(vec![]));
        assert!(filters(template("deny"), json!({})).is_err());
    }

    #[test]
    fn claim_values_cannot_open_reserved_topics() {
        for (permission, filter, expected) in [
            ("read-write", "%{sub}/#", &["a/#"][..]),
            ("read", "$SYS/%{sub}", &["$SYS/$tenant", "$SYS/a"]),
            ("deny", "%{sub}/#", &["$tenant/#", "a/#"]),
        ] {
            let templates = json!([{"permission": permission, "filter": filter}]);
            let claims = json!({"sub": ["$tenant", "a"]});
            assert_eq!(filters(templates, claims).unwrap(), expected);
        }
    }

    #[test]
    fn claim_values_cannot_make_a_marker_of_ordered_rules() {
        for filter in ["%{site}/read", "%{site}/allow/qos=0"] {
            let templates = json!([{"permission": "deny", "filter": filter}]);
            assert!(filters(templates, json!({"site": "$ordered"})).is_err());
        }
    }

    #[test]
    fn placeholders_of_emqx_get_a_warning() {
        let templates = json!([{"permission": "deny", "filter": "home/${sub}/keys"}]);
        assert!(filters(templates, json!({})).is_ok());
        let lines = dunlin_sdk::mock::lines();
        assert!(lines[0].1.contains("`%{CLAIM}`"), "{lines:?}");
    }

    #[test]
    fn rule_count_is_limited() {
        let templates = json!([{"permission": "read", "filter": "%{a}/%{a}/%{a}"}]);
        let values: Vec<u32> = (0..100).collect();
        let error = filters(templates, json!({"a": values})).unwrap_err();
        assert!(error.contains("1,024"), "{error}");
    }

    #[test]
    fn invalid_templates_are_rejected() {
        for filter in ["d/x%{sub}/#", "d/%{sub", "d/#/%{sub}", ""] {
            let templates = json!([{"permission": "read", "filter": filter}]);
            assert!(
                rules(json!({"templates": templates})).check().is_err(),
                "{filter}"
            );
        }
        let templates = json!([{"permission": "all", "filter": "a"}]);
        assert!(rules(json!({"templates": templates})).check().is_err());
    }
}
