//! People who are signed in through OpenID Connect. `sign-in/DIGEST` has a [`SignIn`].

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, SIGN_IN, to_json};

/// Maximum number of sign-ins.
pub const MAX_SIGN_INS: usize = 1_000;
/// Maximum number of sign-ins of one person. Each browser tab has its own.
const MAX_PER_PERSON: usize = 16;

/// Sign-ins by the digest of their token. The tokens themselves are stored nowhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct SignIns(pub BTreeMap<String, SignIn>);

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct SignIn {
    pub name: String,
    /// Digest of the provider's ID for the person.
    pub subject: String,
    /// Digest of the claims that were checked until one matched. The role itself follows the current settings.
    pub claims: String,
    /// Start in milliseconds since 1970.
    pub at: u64,
    /// End in milliseconds since 1970.
    pub expires_at: u64,
}

impl Catalog {
    pub fn sign_ins(&self) -> SignIns {
        let all = self.read_all(SIGN_IN);
        SignIns(
            all.map(|(digest, sign_in)| (digest.into(), sign_in))
                .collect(),
        )
    }

    pub fn set_sign_ins(&mut self, sign_ins: &SignIns) {
        let entries = sign_ins
            .0
            .iter()
            .map(|(digest, sign_in)| (digest.clone(), to_json(sign_in)));
        self.replace_within(SIGN_IN, entries.collect());
    }
}

impl SignIns {
    /// Adds a sign-in, and removes the expired ones. If a limit is reached, also removes and returns the oldest one of the
    /// same person, or else of the largest group with equal claims, so that one tenant cannot sign out the others.
    pub fn add(&mut self, digest: String, added: SignIn) -> Option<SignIn> {
        self.0.retain(|_, other| other.expires_at > added.at);
        let mut candidates: Vec<_> = self
            .0
            .iter()
            .filter(|(_, other)| other.subject == added.subject)
            .collect();
        if candidates.len() < MAX_PER_PERSON {
            candidates = if self.0.len() < MAX_SIGN_INS {
                Vec::new()
            } else {
                self.largest_group()
            };
        }
        let oldest = candidates
            .into_iter()
            .min_by_key(|(_, other)| other.at)
            .map(|(digest, _)| digest.clone());
        self.0.insert(digest, added);
        self.0.remove(&oldest?)
    }

    /// Returns the sign-ins with no end later than `lifetime` after their start, or `None` if that changes nothing.
    pub fn shortened(&self, lifetime: Duration) -> Option<SignIns> {
        let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        let mut shortened = self.clone();
        for sign_in in shortened.0.values_mut() {
            let end = sign_in.at.saturating_add(lifetime_ms);
            sign_in.expires_at = sign_in.expires_at.min(end);
        }
        (shortened != *self).then_some(shortened)
    }

    fn largest_group(&self) -> Vec<(&String, &SignIn)> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (digest, sign_in) in &self.0 {
            groups
                .entry(&sign_in.claims)
                .or_default()
                .push((digest, sign_in));
        }
        groups
            .into_values()
            .max_by_key(Vec::len)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sign_in(subject: &str, claim: &str, at: u64) -> SignIn {
        SignIn {
            name: "ada".into(),
            subject: subject.into(),
            claims: claim.into(),
            at,
            expires_at: at + 5_000,
        }
    }

    #[test]
    fn the_format_is_stable() {
        let golden = r#"{"name":"ada","subject":"s","claims":"c","at":1,"expires_at":5001}"#;
        assert_eq!(
            serde_json::to_string(&sign_in("s", "c", 1)).unwrap(),
            golden
        );
        assert_eq!(
            serde_json::from_str::<SignIn>(golden).unwrap(),
            sign_in("s", "c", 1)
        );
    }

    #[test]
    fn limits_end_the_sign_ins_of_those_who_reach_them() {
        let mut all = SignIns::default();
        all.add("first".into(), sign_in("operator", "ops", 0));
        for at in 1..100 {
            all.add(at.to_string(), sign_in("one", "acme", at));
        }
        assert_eq!(all.0.len(), 1 + MAX_PER_PERSON);
        for at in 100..1_200 {
            all.add(at.to_string(), sign_in(&at.to_string(), "acme", at));
        }
        assert_eq!(all.0.len(), MAX_SIGN_INS);
        assert!(all.0.contains_key("first"));
        assert_eq!(all.add("late".into(), sign_in("one", "acme", 9_000)), None);
        assert_eq!(all.0.len(), 1);
    }

    #[test]
    fn a_lifetime_only_shortens_sign_ins() {
        let mut all = SignIns::default();
        all.add("first".into(), sign_in("one", "ops", 100));
        assert_eq!(all.shortened(Duration::from_secs(5)), None);
        let shortened = all.shortened(Duration::from_secs(1)).expect("a change");
        assert_eq!(shortened.0["first"].expires_at, 1_100);
        assert_eq!(shortened.shortened(Duration::from_secs(60)), None);
    }
}
