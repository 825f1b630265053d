//! Periodic check that a plugin still knows the user of a connected client.

use std::{num::NonZeroU32, time::Duration};

use crate::Grant;

/// Name of the grant attribute with which an authentication plugin requests periodic checks that a client's user still
/// exists. Attributes are forwarded to the node that owns the client's session. The plugin sets the value to `SECONDS`,
/// and the plugin host extends it to `SECONDS PLUGIN`.
const ATTRIBUTE: &str = "$recheck";

/// Request of a plugin to be [asked again](crate::Authenticator::has_removed_user) about a user that it has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recheck {
    /// Name of the plugin to ask. The plugin is referred to by name, because a reload may replace it.
    pub plugin: Box<str>,
    /// Time from the plugin's answer to the next check whether the user still exists.
    pub interval: Duration,
}

/// The `$recheck` attribute of a grant is not an interval.
#[derive(Debug, thiserror::Error)]
#[error("the attribute {ATTRIBUTE} must be a positive number of seconds")]
pub struct InvalidRecheckInterval;

impl Recheck {
    /// Records which plugin must check a client's login again periodically, by appending `plugin` to the grant's
    /// `$recheck` attribute. That attribute contains the interval in seconds. Does nothing if the grant lacks it.
    ///
    /// # Errors
    /// If the interval is invalid.
    pub fn add_plugin_name_to_recheck_attribute(
        grant: &mut Grant,
        plugin: &str,
    ) -> Result<(), InvalidRecheckInterval> {
        for (_, value) in grant.attributes.iter_mut().filter(|it| it.0 == ATTRIBUTE) {
            let seconds: NonZeroU32 = value.parse().map_err(|_| InvalidRecheckInterval)?;
            *value = format!("{seconds} {plugin}");
        }
        Ok(())
    }

    /// Returns whether a grant asks for periodic checks.
    pub fn is_requested(grant: &Grant) -> bool {
        grant.attribute(ATTRIBUTE).is_some()
    }

    /// Removes the `$recheck` attribute from a grant, so that other plugins don't see it, and returns its parsed value.
    pub fn take(grant: &mut Grant) -> Option<Self> {
        let (_, value) = grant
            .attributes
            .extract_if(.., |it| it.0 == ATTRIBUTE)
            .last()?;
        let (seconds, plugin) = value.split_once(' ')?;
        Some(Recheck {
            plugin: plugin.into(),
            interval: Duration::from_secs(seconds.parse::<u32>().ok()?.into()),
        })
    }
}
