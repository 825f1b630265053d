//! Fits the rules that a login has granted to the client's mount point, and reports those that can't work.

use std::sync::atomic::Ordering;

use dunlin_topic::MountPoint;

use super::AccessPolicy;
use crate::{Grant, GrantedRules, InvalidFilter, mount_point_advice, placeholder_advice};

/// Reason why the rules of a login can't be applied behind a mount point. Each variant starts with the mount point.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error(
        "cannot apply the login's rules behind the mount point `{0}`: remove `%c` and `%u` from it"
    )]
    Placeholder(String),
    #[error("cannot apply the login's rules behind the mount point `{0}`: {1}")]
    Filter(String, InvalidFilter),
}

impl AccessPolicy {
    /// Adds a client's mount point to the rules of its grant if they are [relative](GrantedRules::is_relative). Logs the
    /// first rule that can't work, once for each policy.
    ///
    /// # Errors
    /// The rules can't be applied behind this mount point, so the client must be refused.
    pub fn mount_granted_rules(
        &self,
        grant: &mut Grant,
        mount_point: &MountPoint,
        client_id: &str,
    ) -> Result<(), MountError> {
        let Some(rules) = &mut grant.rules else {
            return Ok(());
        };
        // Rules never see the prefix of a tenant.
        let prefix = match mount_point.tenant() {
            Some(_) => "",
            None => mount_point.as_str(),
        };
        if rules.is_relative() && !prefix.is_empty() {
            if prefix.contains("%c") || prefix.contains("%u") {
                return Err(MountError::Placeholder(prefix.into()));
            }
            let mounted = rules.with_mount_point(prefix, client_id);
            *rules = mounted.map_err(|error| MountError::Filter(prefix.into(), error))?;
        }
        if !self.has_warned_of_granted_rule.load(Ordering::Relaxed)
            && let Some(advice) = advice_for(rules, prefix)
        {
            self.has_warned_of_granted_rule
                .store(true, Ordering::Relaxed);
            tracing::warn!(
                user = grant.username,
                advice,
                "a rule that a login plugin has granted cannot work, not reporting further ones"
            );
        }
        Ok(())
    }
}

fn advice_for(rules: &GrantedRules, prefix: &str) -> Option<String> {
    if let Some(marker) = rules.ineffective_marker() {
        return Some(format!(
            "`{marker:.100}` is compared as text: create ordered rules with the function of the plugin SDK"
        ));
    }
    let missing_prefix = |filter: &str, denies| {
        let exists = |other: &str| rules.iter().any(|(_, filter)| filter == other);
        mount_point_advice(filter, denies, &[prefix], exists)
    };
    // A login may have rules for several mount points, so an allow rule only counts if none of them works.
    let mut allowed = rules.filters().filter(|(_, denies)| !denies);
    let allows_nothing = allowed.all(|(filter, _)| missing_prefix(filter, false).is_some());
    rules
        .filters()
        .find_map(|(filter, denies)| match placeholder_advice(filter, true) {
            None if denies || allows_nothing => missing_prefix(filter, denies),
            advice => advice,
        })
}

#[cfg(test)]
mod tests {
    use dunlin_topic::TopicName;

    use super::*;
    use crate::Permission::{self, Deny, Read, ReadWrite, Write};
    use crate::{AccessRequest, Action, Decision, Principal, PrincipalDetails};

    fn mounted(
        rules: &[(Permission, &str)],
        mount_point: &MountPoint,
    ) -> Result<Grant, MountError> {
        let mut grant = Grant {
            rules: GrantedRules::new_relative(rules.iter().copied()).ok(),
            ..Grant::default()
        };
        AccessPolicy::allow_all().mount_granted_rules(&mut grant, mount_point, "client")?;
        Ok(grant)
    }

    /// Returns the topics to which the client `c` behind `site/` may publish.
    fn allowed(rules: &[(Permission, &str)]) -> Vec<&'static str> {
        let grant = mounted(rules, &MountPoint::new("site/")).expect("valid rules");
        let client = Principal::new("c", None).with_client_details(PrincipalDetails {
            rules: grant.rules,
            ..PrincipalDetails::default()
        });
        let topics = ["site/cmd/open", "site/up/c", "site/site/cmd/open"];
        Vec::from_iter(topics.into_iter().filter(|topic| {
            let topic = TopicName::new(topic).expect("a name");
            let request = AccessRequest::new(Action::Publish, topic);
            AccessPolicy::allow_all()
                .authorize(&client, &request)
                .decision
                == Decision::Allow
        }))
    }

    #[test]
    fn relative_rules_apply_below_the_mount_point() {
        assert_eq!(allowed(&[(Write, "up/%c")]), ["site/up/c"]);
        let ordered = [
            (Deny, "$ordered/write"),
            (Deny, "cmd/#"),
            (Write, "#"),
            (Deny, "$ordered/read"),
            (Read, "#"),
        ];
        assert_eq!(allowed(&ordered), ["site/up/c", "site/site/cmd/open"]);
    }

    #[test]
    fn rules_that_have_the_prefix_already_keep_working() {
        assert_eq!(allowed(&[(Deny, "+/cmd/#"), (Write, "#")]), ["site/up/c"]);
        assert_eq!(allowed(&[(Write, "site/up/%c")]), ["site/up/c"]);
        assert_eq!(
            allowed(&[(Deny, "site/cmd/#"), (Write, "#")]),
            ["site/up/c"]
        );
    }

    #[test]
    fn rules_get_no_prefix_of_a_tenant() {
        let rules = [(Write, "up/#")];
        let grant = mounted(&rules, &MountPoint::of_tenant("acme")).expect("valid rules");
        assert_eq!(Vec::from_iter(grant.rules.expect("rules").iter()), rules);
    }

    #[test]
    fn a_mount_point_that_would_change_a_rule_refuses_the_client() {
        assert!(mounted(&[(Deny, "#")], &MountPoint::new("%u/")).is_err());
    }

    #[test]
    fn a_mount_point_without_a_slash_joins_the_first_level() {
        let rules = [(Write, "up"), (Write, "+/x"), (Read, "#")];
        let grant = mounted(&rules, &MountPoint::new("a/b")).expect("valid rules");
        let expected = [(Write, "a/bup"), (Write, "a/+/x"), (Read, "a/#")];
        assert_eq!(Vec::from_iter(grant.rules.expect("rules").iter()), expected);
    }

    #[test]
    fn rules_that_cannot_work_get_advice() {
        let advice = |rules: &[(Permission, &str)], prefix| {
            let rules = GrantedRules::new(rules.iter().copied()).expect("valid rules");
            advice_for(&rules, prefix).unwrap_or_default()
        };
        assert!(advice(&[(Deny, "cmd/#"), (ReadWrite, "#")], "site/").contains("`site/cmd/#`"));
        assert!(advice(&[(Write, "up/%c")], "site/").contains("`site/up/%c`"));
        assert!(advice(&[(Deny, "home/${username}")], "").contains("`%u`"));
        assert_eq!(
            advice(&[(Write, "other/#"), (Write, "site/#")], "site/"),
            ""
        );
    }
}
