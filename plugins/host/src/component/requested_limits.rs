//! Limits that a plugin asks for in its manifest.
//!
//! The instance that returns the manifest gets the largest memory that a manifest can ask for.

use std::time::Duration;

use serde::Deserialize;

use crate::{
    PluginClass,
    settings::{LimitSettings, Limits, SLOWDOWN},
};

/// Most memory that a manifest can obtain, unless the default of the plugin's class is larger.
const MAX_MEMORY_BYTES: usize = 64 << 20;

/// Longest deadline that a manifest can obtain, unless the default of the plugin's class is longer.
const MAX_DEADLINE: Duration = Duration::from_millis(10);

/// Limits in a manifest. They raise the defaults of the plugin's class, and configured limits replace
/// them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequestedLimits {
    /// Memory per instance, see [`Limits::memory_bytes`].
    pub memory_bytes: Option<usize>,
    /// Time limit for a call, see [`Limits::deadline`].
    pub deadline_ms: Option<u32>,
}

impl RequestedLimits {
    /// Request for the instance that returns the manifest, whose needs are not known yet.
    pub(crate) const BEFORE_DESCRIBE: Self = RequestedLimits {
        memory_bytes: Some(MAX_MEMORY_BYTES),
        deadline_ms: None,
    };

    /// Returns this request with the longest deadline that a manifest can obtain.
    pub(crate) fn with_longest_deadline(self) -> Self {
        RequestedLimits {
            deadline_ms: Some(MAX_DEADLINE.as_millis() as u32),
            ..self
        }
    }

    /// Returns the limits of a plugin with this request and these configured limits.
    ///
    /// # Errors
    /// If a configured limit is out of range, or the request needs the operator's consent.
    pub(crate) fn resolve(
        self,
        class: PluginClass,
        settings: &LimitSettings,
    ) -> Result<Limits, String> {
        let mut limits = Limits::from_settings(class, settings)?;
        if let (None, Some(bytes)) = (settings.memory_bytes, self.memory_bytes) {
            let ceiling = limits.memory_bytes.max(MAX_MEMORY_BYTES);
            if bytes > ceiling {
                let mib = bytes.div_ceil(1 << 20);
                return Err(format!(
                    "the manifest asks for {mib} MiB of memory, but can only obtain {} MiB; if you \
                     trust the plugin with more, set limits.memory = \"{mib} MiB\" in its settings",
                    ceiling >> 20
                ));
            }
            limits.memory_bytes = limits.memory_bytes.max(bytes);
        }
        if let (None, Some(ms)) = (settings.deadline, self.deadline_ms) {
            // Like the defaults, the request assumes compiled code.
            let slowdown = if class.runs_on_calling_thread() {
                SLOWDOWN
            } else {
                1
            };
            let deadline = Duration::from_millis(ms.into()) * slowdown;
            let ceiling = limits.deadline.max(MAX_DEADLINE * slowdown);
            if deadline > ceiling {
                let ms = deadline.as_millis();
                return Err(format!(
                    "the manifest asks for a deadline of {ms} ms, but can only obtain {} ms; if you \
                     trust the plugin with more, set limits.deadline = \"{ms}ms\" in its settings",
                    ceiling.as_millis()
                ));
            }
            limits.deadline = limits.deadline.max(deadline);
        }
        Ok(limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(mib: usize, ms: u32) -> RequestedLimits {
        RequestedLimits {
            memory_bytes: Some(mib << 20),
            deadline_ms: Some(ms),
        }
    }

    #[test]
    fn requests_only_raise_the_defaults() {
        let settings = LimitSettings::default();
        let limits = request(64, 10)
            .resolve(PluginClass::Acl, &settings)
            .expect("permitted");
        assert_eq!(limits.memory_bytes, 64 << 20);
        assert_eq!(limits.deadline, Duration::from_millis(10) * SLOWDOWN);
        for &class in PluginClass::ALL {
            assert_eq!(
                request(1, 0).resolve(class, &settings),
                Ok(Limits::for_class(class))
            );
        }
    }

    #[test]
    fn requests_above_the_ceiling_name_the_setting() {
        for (class, requested, expected) in [
            (
                PluginClass::Acl,
                request(65, 1),
                "limits.memory = \"65 MiB\"",
            ),
            (PluginClass::Filter, request(1, 11), "set limits.deadline"),
            (
                PluginClass::Auth,
                request(1, 5_001),
                "limits.deadline = \"5001ms\"",
            ),
        ] {
            let error = requested
                .resolve(class, &LimitSettings::default())
                .expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn configured_limits_win() {
        let settings = LimitSettings {
            memory_bytes: Some(8 << 20),
            deadline: Some(Duration::from_millis(2)),
            ..Default::default()
        };
        let limits = request(100, 100).resolve(PluginClass::Acl, &settings);
        assert_eq!(limits, Limits::from_settings(PluginClass::Acl, &settings));
    }
}
