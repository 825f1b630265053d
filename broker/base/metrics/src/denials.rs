//! Numbers of refused logins, by reason and plugin.

use std::collections::BTreeMap;

/// Reason why authentication has refused a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialReason {
    /// The user is unknown, or the password or token is wrong.
    BadCredentials,
    /// The client may not connect, for example without a login or with a revoked certificate.
    NotAuthorized,
    /// The authentication method is not supported.
    BadMethod,
    /// The response of a login service can mean an unknown user or an outage, such as status 404.
    Unverified,
    /// A plugin or its service has failed, or the plugin is paused.
    Unavailable,
    /// The broker could not verify a password in time, or too many clients were waiting.
    Busy,
}

impl DenialReason {
    /// All reasons for refusing a login.
    pub const ALL: [Self; 6] = [
        Self::BadCredentials,
        Self::NotAuthorized,
        Self::BadMethod,
        Self::Unverified,
        Self::Unavailable,
        Self::Busy,
    ];

    /// Returns the reason as the value of the label `reason` in `/metrics`.
    pub fn name(self) -> &'static str {
        match self {
            Self::BadCredentials => "bad_credentials",
            Self::NotAuthorized => "not_authorized",
            Self::BadMethod => "bad_method",
            Self::Unverified => "unverified",
            Self::Unavailable => "unavailable",
            Self::Busy => "busy",
        }
    }
}

/// Numbers of refused logins, by reason and by the name of the plugin that has decided. The name is empty if no plugin
/// has.
#[derive(Debug, Default)]
pub struct Denials {
    /// Bounded by the names of the auth plugins that were configured since the start. A removed plugin stays, so that
    /// the sum never falls.
    by_plugin: BTreeMap<String, [u64; DenialReason::ALL.len()]>,
}

impl Denials {
    /// Makes [`iter`](Self::iter) list a plugin, even if it has refused nobody.
    pub fn include(&mut self, plugin: &str) {
        self.by_plugin.entry(plugin.to_owned()).or_default();
    }

    /// Returns the number for each reason and plugin.
    pub fn iter(&self) -> impl Iterator<Item = (DenialReason, &str, u64)> {
        self.by_plugin.iter().flat_map(|(plugin, counts)| {
            DenialReason::ALL.map(|reason| (reason, plugin.as_str(), counts[reason as usize]))
        })
    }

    pub(crate) fn add(&mut self, reason: DenialReason, plugin: &str, amount: u64) {
        let counts = self.by_plugin.entry(plugin.to_owned()).or_default();
        counts[reason as usize] += amount;
    }
}
