//! Properties and attributes that filters name, but that sessions don't keep.

use std::collections::BTreeSet;
use std::fmt;

use dunlin_config::PresenceConfig;
use dunlin_connection::{BanTarget, ClientFilter};
use dunlin_router::Labels;

use crate::context::Admin;
use crate::http::reply::{self, Answer};

/// Property or attribute that sessions only keep if a setting names it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingLabel {
    Property(String),
    /// Attribute from a plugin's login.
    Attribute(String),
}

/// Labels that the sessions of this node keep under some settings.
pub struct KeptLabels<'p> {
    presence: &'p PresenceConfig,
    has_login_plugin: bool,
    has_managed_users: bool,
}

impl<'p> KeptLabels<'p> {
    pub fn new(admin: &Admin, presence: &'p PresenceConfig) -> Self {
        let plugins = admin.listeners.borrow().plugins().stats();
        let has_login_plugin = plugins
            .iter()
            .any(|plugin| plugin.class == "auth" && !plugin.is_shadow);
        KeptLabels {
            presence,
            has_login_plugin,
            has_managed_users: admin.catalog.current().user_count() > 0,
        }
    }

    /// Returns a label without which `filter` may miss clients.
    pub fn missing(&self, filter: &ClientFilter) -> Option<MissingLabel> {
        let mut properties = filter.properties().iter().map(|condition| &condition.name);
        if let Some(name) = properties.find(|name| !Labels::keeps(&self.presence.properties, name))
        {
            return Some(MissingLabel::Property(name.clone()));
        }
        // Without such a plugin, only managed users have attributes, and filters see all of those.
        if !self.has_login_plugin {
            return None;
        }
        let mut attributes = filter.attributes().iter().map(|condition| &condition.name);
        let name = attributes.find(|name| !Labels::keeps(&self.presence.attributes, name))?;
        Some(MissingLabel::Attribute(name.clone()))
    }

    /// Returns a label without which `filter` matches no client at all. A managed user can have any attribute.
    pub fn required(&self, filter: &ClientFilter) -> Option<MissingLabel> {
        self.missing(filter)
            .filter(|label| matches!(label, MissingLabel::Property(_)) || !self.has_managed_users)
    }
}

impl MissingLabel {
    /// Returns the key of the setting that has to name the label.
    pub fn setting(&self) -> &'static str {
        match self {
            Self::Property(_) => "presence.properties",
            Self::Attribute(_) => "presence.attributes",
        }
    }
}

impl fmt::Display for MissingLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Property(name) => write!(f, "the CONNECT property {name:?}"),
            Self::Attribute(name) => {
                write!(f, "the attribute {name:?} from plugins")
            }
        }
    }
}

/// Refuses a filter that cannot match any client, because of a [`MissingLabel`].
pub fn check(admin: &Admin, filter: &ClientFilter) -> Answer<()> {
    if !has_labels(filter) {
        return Ok(());
    }
    let running = admin.config.running();
    refuse(KeptLabels::new(admin, &running.current.config.presence).required(filter))
}

/// Returns the warnings for a filter that has passed [`check`], but may miss clients.
pub fn warnings(admin: &Admin, filter: &ClientFilter) -> Option<Vec<String>> {
    if !has_labels(filter) {
        return None;
    }
    let running = admin.config.running();
    let label = KeptLabels::new(admin, &running.current.config.presence).missing(filter)?;
    Some(vec![format!(
        "This filter only finds clients of managed users. To find others, add {label} to {}.",
        label.setting()
    )])
}

/// Returns a sentence for each label that working bans would lose under the settings `next`.
pub fn effects_on_bans(admin: &Admin, next: &PresenceConfig) -> Vec<String> {
    let running = admin.config.running();
    let current = KeptLabels::new(admin, &running.current.config.presence);
    let next = KeptLabels::new(admin, next);
    let mut lost = BTreeSet::new();
    let bans = admin.admissions.bans();
    bans.for_each_active(admin.router.now().wall, |target, _| {
        if let BanTarget::Filter(filter) = target
            && current.missing(filter.conditions()).is_none()
        {
            lost.extend(next.missing(filter.conditions()));
        }
    });
    let describe = |label: &MissingLabel| {
        format!(
            "Bans on {label} stop working, because {} no longer names it: banned clients can connect again.",
            label.setting()
        )
    };
    lost.iter().map(describe).collect()
}

fn has_labels(filter: &ClientFilter) -> bool {
    !filter.attributes().is_empty() || !filter.properties().is_empty()
}

fn refuse(missing: Option<MissingLabel>) -> Answer<()> {
    let Some(label) = missing else {
        return Ok(());
    };
    let start = match label {
        MissingLabel::Property(_) => "property:",
        MissingLabel::Attribute(_) => "attribute: no managed user has it, and",
    };
    Err(reply::bad_request(&format!(
        "{start} the broker doesn't keep {label}; add it to {}, which applies to later logins",
        label.setting()
    )))
}
