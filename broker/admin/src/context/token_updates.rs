//! Keeps the accepted tokens in line with the settings and the sign-ins.

use std::collections::BTreeSet;

use dunlin_config::LoadedConfig;

use super::broker::Admin;
use super::tokens::TokenSources;

impl Admin {
    /// Applies the tokens and the provider of a configuration and of the newest managed settings, and disconnects MQTT
    /// clients whose token is no longer valid.
    pub fn update_tokens(&self, loaded: &LoadedConfig) {
        let managed = self.access.settings.wanted();
        let local = &loaded.local().config;
        // A revocation must not wait for the other managed settings, which may be slow or fail to apply. An invalid part
        // is left out here, and reported with these settings.
        let with_part = |key| {
            let merged = loaded.with_managed(&managed.within(key), self.uploads().directory());
            merged.map_or_else(|_| local.admin.clone(), |merged| merged.config.admin)
        };
        let mut tenants: BTreeSet<_> = local
            .tenants
            .iter()
            .map(|tenant| tenant.name.clone())
            .collect();
        if local.managed.enabled {
            tenants.extend(
                managed
                    .within("tenants")
                    .objects()
                    .iter()
                    .map(|(key, _)| key.name().to_owned()),
            );
        }
        let document = self.access.document();
        let sources = TokenSources {
            tokens: with_part("admin.tokens").all_tokens(),
            oidc: with_part("admin.oidc").oidc,
            sign_ins: &document.sign_ins,
            tenants,
            needs_local_token: self.listeners.borrow().has_logins()
                || !managed.within("admin").is_empty()
                || local.admin.oidc.is_some()
                || !local.admin.tenants().is_empty(),
        };
        let before = self.tokens.update(local, sources);
        let accepted = self.tokens.accepted();
        self.mqtt_endpoint
            .set_tokens(&accepted, &self.audit, &self.router);
        self.mqtt_endpoint
            .disconnect_revoked(&before, &accepted, &self.router);
    }
}
