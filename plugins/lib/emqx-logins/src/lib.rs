//! Translates the fields that login services and tokens carry for EMQX into a grant: `acl`, `is_superuser`,
//! `client_attrs` and `expire_at`. The crate doesn't decide whether a login is valid.
//!
//! Start reading at [`Emqx::apply`]. A field that can't be translated is an error, and the client must be refused.
//!
//! ```text
//!   acl -> entry (parse) -> placeholders (insert values) -> order (keep the denials that matter) -> rules
//! ```
#![forbid(unsafe_code)]

mod acl;
mod attributes;
mod markers;
mod number;

use std::time::Duration;

use dunlin_sdk::{Grant, Request};
use serde::Deserialize;
use serde_json::{Map, Value};

use acl::{NoMatch, PlaceholderValues};
pub use markers::{RELATIVE_RULES, SUPERUSER};
use number::integer;

/// Largest `expire_at` that counts as seconds, in the year 5138. Times in milliseconds exceed it since 1973.
const MAX_UNIX_SECONDS: u64 = 100_000_000_000;

/// Settings for EMQX's fields: the key `emqx` in a plugin's configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Emqx {
    enabled: bool,
    acl_name: String,
    no_match: NoMatch,
    superusers: Superusers,
    tenant_attribute: Option<String>,
}

/// Effect of the field `is_superuser`.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Superusers {
    /// Only the field `acl` is ignored.
    SkipAcl,
    /// No access rules apply, as in EMQX.
    AllTopics,
}

impl Default for Emqx {
    fn default() -> Self {
        Emqx {
            enabled: true,
            acl_name: "acl".into(),
            no_match: NoMatch::Deny,
            superusers: Superusers::SkipAcl,
            tenant_attribute: None,
        }
    }
}

impl Emqx {
    /// Adds the attributes and access rules in `fields` to a grant. Rules that the grant already has replace `acl`.
    ///
    /// # Errors
    /// Names the field or rule that can't be translated, and the fix.
    pub fn apply(
        &self,
        fields: &Map<String, Value>,
        request: &Request,
        grant: &mut Grant,
    ) -> Result<(), String> {
        if !self.enabled {
            return Ok(());
        }
        check_overrides(fields, request)?;
        let is_superuser = fields.get("is_superuser").is_some_and(is_true);
        if is_superuser && self.superusers == Superusers::AllTopics {
            grant.rules = None;
            grant.attributes.push((SUPERUSER.into(), "true".into()));
        }
        let tenant_attribute = self.tenant_attribute.as_deref();
        let attributes = attributes::parse(fields, tenant_attribute)?;
        attributes::add(&attributes, tenant_attribute, grant)?;
        if is_superuser || grant.rules.is_some() {
            return Ok(());
        }
        let Some(acl) = fields.get(&self.acl_name) else {
            return Ok(());
        };
        let certificate = request.certificate.as_ref();
        let values = PlaceholderValues {
            has_username: grant.username.is_some(),
            common_name: certificate.and_then(|names| names.common_name.as_deref()),
            attributes: &attributes,
        };
        let rules = acl::translate(acl, &values, self.no_match);
        grant.rules = Some(rules.map_err(|error| format!("`{}`: {error}", self.acl_name))?);
        grant
            .attributes
            .push((RELATIVE_RULES.into(), String::new()));
        Ok(())
    }

    /// Returns the name of the field with access rules, or `None` if EMQX's fields are turned off.
    pub fn acl_name(&self) -> Option<&str> {
        self.enabled.then_some(&self.acl_name)
    }

    /// Returns whether the grant for `fields` is only valid for the client ID of the request.
    pub fn depends_on_client_id(&self, fields: &Map<String, Value>) -> bool {
        self.enabled && text(fields, "clientid_override").is_some()
    }

    /// Returns the whole seconds from `now`, the time since 1970, until `expire_at`.
    ///
    /// # Errors
    /// If `expire_at` is not a future time in seconds.
    pub fn expires_in(
        &self,
        fields: &Map<String, Value>,
        now: Duration,
    ) -> Result<Option<u32>, String> {
        let end = match fields.get("expire_at").filter(|_| self.enabled) {
            None | Some(Value::Null) => return Ok(None),
            Some(value) => integer(value).filter(|end| *end <= MAX_UNIX_SECONDS),
        };
        let end = end.ok_or("`expire_at` must be whole seconds since 1970, not milliseconds")?;
        // Rounds down, so that neither the connection nor a cached answer outlives the time.
        match Duration::from_secs(end).saturating_sub(now).as_secs() {
            0 => Err(format!(
                "`expire_at` is {end}, and the broker's time is {}: send a later time, or correct the clocks",
                now.as_secs()
            )),
            seconds => Ok(Some(u32::try_from(seconds).unwrap_or(u32::MAX))),
        }
    }
}

/// Returns the name in the first `${NAME}` of a setting. Only EMQX would replace it.
pub fn find_placeholder(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("${")?;
    rest.split('}').next()
}

/// Refuses fields that change the client's identity or limits in EMQX, because a grant can't do that.
fn check_overrides(fields: &Map<String, Value>, request: &Request) -> Result<(), String> {
    if text(fields, "clientid_override").is_some_and(|id| id != request.client_id) {
        let problem = "`clientid_override` differs from the client ID, which a plugin cannot change: remove the \
                       field, and use tenants to separate equal client IDs";
        return Err(problem.into());
    }
    if text(fields, "zone_override").is_some() {
        return Err(
            "`zone_override` is not supported, because Dunlin has no zones: remove it".into(),
        );
    }
    Ok(())
}

/// Returns the value of a field if it is a string that is not empty.
fn text<'a>(fields: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    fields.get(name)?.as_str().filter(|text| !text.is_empty())
}

/// Returns whether EMQX takes a value of `is_superuser` for true.
fn is_true(value: &Value) -> bool {
    *value == true || *value == "true" || integer(value).is_some_and(|number| number >= 1)
}

#[cfg(test)]
mod tests;
