//! Tracks whether the newest managed settings are in effect on this node.
//!
//! Users and rules apply as soon as they arrive. Settings take longer, because plugins must be fetched and compiled.

use std::collections::VecDeque;

use dunlin_config::managed::ManagedSettings;

use crate::observed::Observed;

/// Number of checked changes that are remembered. Several operators can make changes at the same time.
const MAX_CHECKED: usize = 8;

/// Progress of applying the managed settings. Clones share their state.
#[derive(Clone, Default)]
pub struct SettingsProgress(Observed<State>);

#[derive(Default)]
struct State {
    wanted: ManagedSettings,
    running: ManagedSettings,
    /// Changes that this node has accepted, and that have not arrived yet.
    checked: VecDeque<ManagedSettings>,
    /// Whether `wanted` differs from `running`.
    is_pending: bool,
    /// Whether this node has checked `wanted` before it was committed, and has not failed to apply it.
    was_checked: bool,
    /// Whether there are newer settings than `wanted`, which this release cannot parse.
    is_unreadable: bool,
    /// Reason why `wanted` could not be applied.
    error: Option<String>,
}

impl SettingsProgress {
    /// Returns the settings that should be in effect.
    pub fn wanted(&self) -> ManagedSettings {
        self.0.read().wanted.clone()
    }

    /// Returns whether other settings than the wanted ones are in effect.
    pub fn is_pending(&self) -> bool {
        self.0.read().is_pending
    }

    /// Returns why the last attempt to apply the wanted settings has failed.
    pub fn error(&self) -> Option<String> {
        self.0.read().error.clone()
    }

    /// Returns whether new clients must be refused, because this node has missed a change or cannot apply it. A node that
    /// has checked a change keeps accepting clients while it switches: the operator's request is still waiting for it.
    pub fn is_outdated(&self) -> bool {
        let state = self.0.read();
        state.is_unreadable || state.is_pending && !state.was_checked
    }

    /// Waits until there are settings that this node has not tried to apply. Cancel safe.
    pub async fn wait_for_change(&self) {
        self.0
            .wait_for(|state| state.is_pending && state.error.is_none())
            .await;
    }

    pub(crate) async fn wait_until_applied(&self) {
        self.0.wait_for(|state| !state.is_pending).await;
    }

    /// Records that this node has accepted a change that is about to be committed.
    pub fn record_check(&self, settings: ManagedSettings) {
        self.0.modify(|state| {
            state.checked.push_front(settings);
            state.checked.truncate(MAX_CHECKED);
        });
    }

    /// Records the settings that are in effect.
    pub fn set_running(&self, settings: ManagedSettings) {
        self.0.modify(|state| {
            state.is_pending = state.wanted != settings;
            state.running = settings;
            state.error = None;
        });
    }

    /// Records that `settings` could not be applied.
    pub fn set_failed(&self, settings: &ManagedSettings, error: String) {
        self.0.modify(|state| {
            if state.is_pending && state.wanted == *settings {
                state.error = Some(error);
                state.was_checked = false;
            }
        });
    }

    /// Sets the newest settings, which are `None` if they can't be parsed.
    pub(crate) fn set_wanted(&self, settings: Option<ManagedSettings>) {
        self.0
            .modify(|state| state.is_unreadable = settings.is_none());
        let Some(settings) = settings.filter(|settings| *settings != self.wanted()) else {
            return;
        };
        let was_outdated = self.is_outdated();
        // Hashing the tokens of release 0.5.0 has no effect on clients.
        let hashed = self.wanted().with_hashed_tokens();
        let is_equivalent = hashed.is_ok_and(|hashed| hashed == settings);
        self.0.modify(|state| {
            let is_known = is_equivalent || state.checked.contains(&settings);
            state.was_checked = !was_outdated && is_known;
            state.checked.retain(|checked| *checked != settings);
            state.is_pending = state.running != settings;
            state.wanted = settings;
            state.error = None;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(connections: u32) -> ManagedSettings {
        serde_json::json!({ "limits": { "connections": connections } })
            .try_into()
            .expect("valid settings")
    }

    #[test]
    fn hashing_the_stored_tokens_refuses_no_client() {
        let tokens = serde_json::json!([{ "name": "ci", "token": "0123456789abcdef" }]);
        let values = serde_json::json!({ "admin": { "tokens": tokens } });
        let stored = ManagedSettings::try_from(values).expect("valid settings");
        let progress = SettingsProgress::default();
        progress.set_wanted(Some(stored.clone()));
        progress.set_running(stored.clone());
        progress.set_wanted(stored.with_hashed_tokens().ok());
        assert!(progress.is_pending() && !progress.is_outdated());
    }

    #[test]
    fn clients_are_refused_only_after_a_missed_or_failed_change() {
        let progress = SettingsProgress::default();
        progress.set_wanted(Some(limit(1)));
        assert!(progress.is_outdated());
        progress.set_running(limit(1));
        progress.record_check(limit(2));
        progress.set_wanted(Some(limit(2)));
        assert!(progress.is_pending() && !progress.is_outdated());
        progress.set_failed(&limit(2), "disk full".into());
        assert!(progress.is_outdated());
        progress.set_wanted(Some(limit(1)));
        assert!(!progress.is_pending() && progress.error().is_none());
        progress.set_wanted(None);
        assert!(progress.is_outdated());
        progress.set_wanted(Some(limit(1)));
        assert!(!progress.is_outdated());
    }
}
