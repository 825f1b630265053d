//! Target of a ban by filter, and the client that is checked against such bans.

use std::hash::{Hash, Hasher};
use std::net::IpAddr;

use dunlin_auth::{AccessPolicy, Login};
use dunlin_router::{ClientInfo, Labels};
use dunlin_topic::tenant;

use crate::client_filter::{ClientFilter, FilteredClient, InvalidFilter, LabelCondition};

/// Maximum length of the text of a [`BanFilter`], which must fit into the URL that lifts the ban.
const MAX_TEXT_BYTES: usize = 2_048;
/// Start of the text of a filter that is limited to a tenant.
const TENANT_PARAMETER: &str = "tenant=";

/// Filter of a ban, and the tenant to whose clients it is limited.
#[derive(Debug, Eq)]
pub struct BanFilter {
    text: Box<str>,
    tenant: Option<Box<str>>,
    conditions: ClientFilter,
}

/// Reason why a filter cannot be the target of a ban.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBanFilter {
    #[error("the filter needs a condition, or it would ban all clients")]
    Empty,
    #[error("the filter must have at most {MAX_TEXT_BYTES} bytes as a query string")]
    TooLong,
    #[error("tenant: not the name of a tenant")]
    Tenant,
    #[error(transparent)]
    Condition(#[from] InvalidFilter),
}

/// Client that is checked against the bans by filter. Facts that are not known yet are empty. That is safe, because a
/// filter that matches without them also matches with them.
#[derive(Clone, Copy)]
pub struct BanSubject<'c> {
    pub tenant: Option<&'c str>,
    /// Client ID, with the prefix of its tenant.
    pub client_id: &'c str,
    /// User name as the client has logged in with it.
    pub user: Option<&'c str>,
    pub login: Login,
    pub address: Option<IpAddr>,
    pub labels: &'c Labels,
}

impl BanFilter {
    /// Creates the filter for the clients of `tenant`, or for all clients.
    ///
    /// # Errors
    /// The filter is empty or too long, or the name of the tenant is invalid.
    pub fn new(tenant: Option<&str>, conditions: ClientFilter) -> Result<Self, InvalidBanFilter> {
        if conditions.is_empty() {
            return Err(InvalidBanFilter::Empty);
        }
        let text = match tenant {
            Some(name) if !tenant::is_name(name) => return Err(InvalidBanFilter::Tenant),
            Some(name) => format!("{TENANT_PARAMETER}{name}&{conditions}"),
            None => conditions.to_string(),
        };
        if text.len() > MAX_TEXT_BYTES {
            return Err(InvalidBanFilter::TooLong);
        }
        Ok(BanFilter {
            text: text.into(),
            tenant: tenant.map(Into::into),
            conditions,
        })
    }

    /// Parses a query string such as `tenant=acme&property=fw=1.*`. The tenant is optional, and comes first.
    ///
    /// # Errors
    /// A condition is invalid, or [`BanFilter::new`] fails.
    pub fn parse(text: &str) -> Result<Self, InvalidBanFilter> {
        let rest = text.strip_prefix(TENANT_PARAMETER);
        match rest.and_then(|rest| rest.split_once('&')) {
            Some((tenant, query)) => Self::new(Some(tenant), query.parse()?),
            None => Self::new(None, text.parse()?),
        }
    }

    /// Returns the canonical text, which identifies the ban.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the tenant to whose clients the ban is limited.
    pub fn tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    pub fn conditions(&self) -> &ClientFilter {
        &self.conditions
    }

    /// Returns whether the filter applies to a client. `access` is the policy of its listener. Searches the managed users
    /// only if the result depends on their attributes.
    pub fn matches(&self, subject: &BanSubject<'_>, access: &AccessPolicy) -> bool {
        if self.tenant.is_some() && self.tenant() != subject.tenant {
            return false;
        }
        let tenancy = access.tenancy();
        let user = subject
            .user
            .map(|user| tenancy.full_name(subject.tenant, user));
        let user_meets = |condition: &LabelCondition| {
            let attributes = access.user_attributes(subject.login, subject.user);
            condition.matches(attributes.get(&condition.name))
        };
        self.conditions.matches(&FilteredClient {
            client_id: subject.client_id,
            user: user.as_deref(),
            address: subject.address,
            labels: subject.labels,
            user_meets: &user_meets,
        })
    }
}

impl PartialEq for BanFilter {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Hash for BanFilter {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl<'c> BanSubject<'c> {
    /// Describes the current or last client of a session.
    pub fn of_session(client_id: &'c str, client: &'c ClientInfo) -> Self {
        BanSubject {
            tenant: tenant::of(client_id),
            client_id,
            user: client.user.as_deref(),
            login: Login::decode(client.login),
            address: client.address.map(|(address, _)| address),
            labels: &client.labels,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_canonical_and_names_the_tenant() {
        let filter = BanFilter::parse("tenant=acme&property=fw%3D1.*&user=ada").unwrap();
        assert_eq!(filter.as_str(), "tenant=acme&user=ada&property=fw=1.*");
        assert_eq!(filter.tenant(), Some("acme"));
        assert_eq!(BanFilter::parse(filter.as_str()), Ok(filter));
    }

    #[test]
    fn a_filter_matches_the_full_user_name_within_its_tenant() {
        let subject = BanSubject {
            tenant: Some("acme"),
            client_id: &tenant::client_id("acme", "pump"),
            user: Some("ada"),
            login: Login::ExternalPassword,
            address: None,
            labels: &Labels::new([("site", "north")], [("fw", "1.2.3")]),
        };
        let access = AccessPolicy::allow_all();
        for (text, is_match) in [
            ("user=ada@acme&property=fw=1.*", true),
            ("tenant=acme&attribute=site", true),
            ("tenant=zenith&attribute=site", false),
            ("attribute=stolen", false),
        ] {
            let filter = BanFilter::parse(text).unwrap();
            assert_eq!(filter.matches(&subject, &access), is_match, "{text}");
        }
    }

    #[test]
    fn filters_that_would_ban_too_many_or_cannot_be_lifted_are_refused() {
        let long = format!("user={}", "x".repeat(MAX_TEXT_BYTES));
        for text in [
            "&",
            "tenant=acme",
            "tenant=acme&",
            "tenant=&user=ada",
            "user=ada&tenant=acme",
            "user=ada&state=away",
            &long,
        ] {
            assert!(BanFilter::parse(text).is_err(), "{text}");
        }
    }
}
