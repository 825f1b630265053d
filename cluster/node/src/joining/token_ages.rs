//! Ages of join tokens by elapsed time, which no change of a system clock affects.
//!
//! A token is revoked after 24 hours, so that no clock revives it.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use dunlin_meta::{Command, TokenHash, UnixTime};
use dunlin_time::Clock;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::joining::tokens::{NO_EXPIRY, TOKEN_LIFETIME};
use crate::metadata::handle::MetadataHandle;

/// Interval between searches for tokens that have outlived [`TOKEN_LIFETIME`].
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of join tokens whose creation time this process remembers. Equals the limit for tokens in the
/// metadata log.
const MAX_REMEMBERED_TOKENS: usize = 1_000;

/// Join tokens that this process has created, each with the time of the cluster and of the boot clock at that moment.
#[derive(Default)]
pub(crate) struct CreatedTokens(Mutex<HashMap<TokenHash, (UnixTime, u64)>>);

impl CreatedTokens {
    /// Records a token that is created at `now`.
    pub fn add(&self, token: TokenHash, now: UnixTime) {
        let mut tokens = self.0.lock();
        if tokens.len() >= MAX_REMEMBERED_TOKENS {
            let oldest = tokens.values().map(|(_, boot_ms)| *boot_ms).min();
            tokens.retain(|_, (_, boot_ms)| Some(*boot_ms) != oldest);
        }
        tokens.insert(token, (now, boot_time_ms()));
    }

    /// Returns the time at which this process created a token plus the time elapsed since, or `None` if another process
    /// created it. Checking the token's expiry against this time is unaffected by later changes of the system clock.
    pub fn creation_time_plus_elapsed(&self, token: TokenHash) -> Option<UnixTime> {
        let (created_at, boot_ms) = *self.0.lock().get(&token)?;
        let age_ms = boot_time_ms().saturating_sub(boot_ms);
        Some(UnixTime(created_at.0 + age_ms / 1_000))
    }
}

/// Revokes each join token once this process has seen it in the metadata log for [`TOKEN_LIFETIME`]. An expired token
/// would otherwise become valid again if a system clock were set back.
pub(crate) async fn revoke_expired_tokens(metadata: MetadataHandle) {
    let mut seen = SeenTokens::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(view) = metadata.view().await else {
            return;
        };
        let outlived = seen.record_and_find_expired(view.state.tokens(), Instant::now());
        if view.is_up && view.hears_leader {
            for token in outlived {
                metadata.propose_detached(Command::RevokeToken { token });
            }
        }
    }
}

/// Tokens with an expiry in the metadata log, and when this process first saw them.
#[derive(Default)]
struct SeenTokens(BTreeMap<TokenHash, Instant>);

impl SeenTokens {
    /// Records the current tokens, and returns those that were first seen at least [`TOKEN_LIFETIME`] ago.
    fn record_and_find_expired(
        &mut self,
        tokens: impl Iterator<Item = (TokenHash, UnixTime)>,
        now: Instant,
    ) -> Vec<TokenHash> {
        let known = std::mem::take(&mut self.0);
        let mut outlived = Vec::new();
        for (token, _) in tokens.filter(|(_, expires)| *expires != NO_EXPIRY) {
            let since = known.get(&token).copied().unwrap_or(now);
            self.0.insert(token, since);
            if now - since >= TOKEN_LIFETIME {
                outlived.push(token);
            }
        }
        outlived
    }
}

fn boot_time_ms() -> u64 {
    Clock::start().sample().boot_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_revoked_after_its_lifetime_whatever_its_date() {
        let [future, permanent, newer] = [1, 2, 3].map(|byte| TokenHash([byte; 32]));
        let tokens = [
            (future, UnixTime(1 << 40)),
            (permanent, NO_EXPIRY),
            (newer, UnixTime(0)),
        ];
        let start = Instant::now();
        let mut seen = SeenTokens::default();
        assert_eq!(
            seen.record_and_find_expired(tokens.into_iter().take(2), start),
            []
        );
        assert_eq!(
            seen.record_and_find_expired(tokens.into_iter(), start + TOKEN_LIFETIME / 2),
            []
        );
        assert_eq!(
            seen.record_and_find_expired(tokens.into_iter(), start + TOKEN_LIFETIME),
            [future]
        );
    }
}
