//! Properties and attributes that filters name, but that sessions don't keep.

use std::collections::BTreeSet;
use std::fmt;

use dunlin_config::PresenceConfig;
use dunlin_connection::{BanTarget, ClientFilter};
use dunlin_router::{EventDetails, Labels};

use crate::context::Admin;
use crate::http::reply::{self, Answer};

/// Property or attribute that sessions only keep if a setting names it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingLabel {
    Property(String),
    /// Attribute from a plugin's login whose name looks like that of a secret.
    Attribute(String),
}

impl MissingLabel {
    /// Returns a label without which `filter` misses clients under the settings `presence`.
    pub fn of(admin: &Admin, presence: &PresenceConfig, filter: &ClientFilter) -> Option<Self> {
        let mut properties = filter.properties().iter().map(|condition| &condition.name);
        if let Some(name) =
            properties.find(|name| !EventDetails::selects(&presence.properties, name))
        {
            return Some(Self::Property(name.clone()));
        }
        let mut attributes = filter.attributes().iter().map(|condition| &condition.name);
        let name = attributes.find(|name| Labels::hides_attribute(name, &presence.attributes))?;
        // Without such a plugin, only managed users have attributes, and filters see all of those.
        let plugins = admin.listeners.borrow().plugins().stats();
        let has_login_plugin = plugins
            .iter()
            .any(|plugin| plugin.class == "auth" && !plugin.is_shadow);
        has_login_plugin.then(|| Self::Attribute(name.clone()))
    }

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
                write!(f, "the possibly secret attribute {name:?} from plugins")
            }
        }
    }
}

/// Refuses a filter with a [`MissingLabel`].
pub fn check(admin: &Admin, filter: &ClientFilter) -> Answer<()> {
    let running = admin.config.running();
    let Some(label) = MissingLabel::of(admin, &running.current.config.presence, filter) else {
        return Ok(());
    };
    let parameter = match label {
        MissingLabel::Property(_) => "property",
        MissingLabel::Attribute(_) => "attribute",
    };
    Err(reply::bad_request(&format!(
        "{parameter}: the broker doesn't keep {label}; add it to {}, which applies to later logins",
        label.setting()
    )))
}

/// Returns a sentence for each label that working bans would lose under the settings `next`.
pub fn effects_on_bans(admin: &Admin, next: &PresenceConfig) -> Vec<String> {
    let running = admin.config.running();
    let current = &running.current.config.presence;
    let mut lost = BTreeSet::new();
    let bans = admin.admissions.bans();
    bans.for_each_active(admin.router.now().wall, |target, _| {
        if let BanTarget::Filter(filter) = target
            && MissingLabel::of(admin, current, filter.conditions()).is_none()
        {
            lost.extend(MissingLabel::of(admin, next, filter.conditions()));
        }
    });
    let describe = |label: &MissingLabel| {
        format!(
            "Bans on {label} stop working, because {} no longer selects it: banned clients can connect again.",
            label.setting()
        )
    };
    lost.iter().map(describe).collect()
}
