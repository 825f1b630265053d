//! Converts the attributes, dates and overlaps of users between the API and the catalog.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use dunlin_api::access::User;
use dunlin_catalog::Catalog;
use dunlin_catalog::profiles::{Expiry, ProfileChange};
use dunlin_text::timestamps::unix_millis;

/// Returns a managed user as the API shows it.
pub fn describe(catalog: &Catalog, name: &str) -> User {
    let profile = catalog.profile(name);
    let now = unix_millis(SystemTime::now());
    User {
        name: name.into(),
        managed: true,
        attributes: Some(profile.attributes.to_map()),
        created_at: profile.created_at,
        changed_at: profile.changed_at,
        expires_at: profile.expires_at,
        expired: Some(profile.is_expired(now)),
        old_password_ends_at: catalog.old_password(name, now).map(|old| old.until),
        uses_old_password: Some(catalog.uses_old_password(name)),
        ..User::default()
    }
}

/// Returns the change that keeps the attributes which it doesn't name.
pub fn patch(
    attributes: BTreeMap<String, Option<String>>,
    expires_at: Option<Option<u64>>,
) -> ProfileChange {
    let expiry = match expires_at {
        None => Expiry::Unchanged,
        Some(None) => Expiry::Never,
        Some(Some(date)) => Expiry::At(date),
    };
    ProfileChange {
        attributes,
        expiry,
        ..ProfileChange::default()
    }
}

/// Returns the overlap that a request asks for.
pub fn overlap(keep_old_seconds: Option<u32>) -> Option<Duration> {
    let seconds = keep_old_seconds.filter(|seconds| *seconds > 0)?;
    Some(Duration::from_secs(seconds.into()))
}
