//! Keeps the accepted tokens in line with the settings, the managed tokens and the sign-ins.

use std::collections::BTreeSet;
use std::time::Duration;

use dunlin_catalog::Catalog;
use dunlin_config::LoadedConfig;
use tokio::task::spawn_local;

use super::broker::Admin;
use super::tokens::TokenSources;

impl Admin {
    /// Applies the tokens and the provider of a configuration and of the newest managed settings, and disconnects MQTT
    /// clients whose token is no longer valid.
    pub fn update_tokens(&self, loaded: &LoadedConfig) {
        let managed = self.catalog.settings.wanted();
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
        let catalog = self.catalog.current();
        let sign_ins = catalog.sign_ins();
        let records = catalog.tokens().into_iter();
        let sources = TokenSources {
            tokens: with_part("admin.tokens").all_tokens(),
            managed: Vec::from_iter(records.filter_map(|(name, it)| it.to_admin_token(&name))),
            oidc: with_part("admin.oidc").oidc,
            sign_ins: &sign_ins,
            tenants,
            has_logins: self.listeners.borrow().has_logins() || !managed.within("admin").is_empty(),
        };
        if let Some(oidc) = sources.oidc.as_ref().filter(|_| !loaded.is_failover) {
            self.store_shortened_sign_ins(oidc.session_lifetime);
        }
        let before = self.tokens.update(local, sources);
        let accepted = self.tokens.accepted();
        self.mqtt_endpoint
            .set_tokens(&accepted, &self.audit, &self.router);
        self.mqtt_endpoint
            .disconnect_revoked(&before, &accepted, &self.router);
    }

    /// Stores the earlier ends that a shorter lifetime gives the sign-ins, so that a longer one can't bring them back.
    fn store_shortened_sign_ins(&self, lifetime: Duration) {
        let prepare = move |base: &Catalog| {
            let sign_ins = base.sign_ins().shortened(lifetime).ok_or(())?;
            let mut next = base.next();
            next.set_sign_ins(&sign_ins);
            Ok::<_, ()>(next)
        };
        let access = self.catalog.clone();
        if !access.is_writable() || access.current().sign_ins().shortened(lifetime).is_none() {
            return;
        }
        spawn_local(async move {
            if let Ok((_, Err(error))) = access.change(None, prepare).await {
                tracing::warn!(%error, "cannot store the earlier end of sign-ins, so a longer `session_lifetime` would extend them again; trying again at the next change");
            }
        });
    }
}
