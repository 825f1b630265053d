//! Admin tokens in the managed settings. They are stored as digests once all nodes can read those.

use std::rc::Rc;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_catalog::Catalog;
use dunlin_config::managed::ManagedSettings;
use tokio::time::sleep;

use super::check::refusal;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::tokens::needs_update;

/// Interval at which a node checks whether the update of its cluster is complete.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Hashes the tokens that release 0.5.0 has stored as soon as that is possible, and then ends.
pub async fn run(admin: Rc<Admin>) {
    loop {
        // A change that has begun during the update may still store the text of a token.
        let turn = admin.config.changing.lock().await;
        if hash_stored(&admin).await {
            return;
        }
        drop(turn);
        sleep(RETRY_INTERVAL).await;
    }
}

/// Hashes the tokens in all versions of the settings, without adding a version. Returns `false` if it must be repeated.
pub(super) async fn hash_stored(admin: &Admin) -> bool {
    let store = &admin.catalog;
    if !store.is_writable() || admin.config.running().current.is_failover {
        return true;
    }
    let prepare = |base: &Catalog| {
        let mut next = base.next();
        next.hash_admin_tokens().then_some(next).ok_or(())
    };
    store.supports_version_7() && !matches!(store.change(None, prepare).await, Ok((_, Err(_))))
}

/// Returns the settings `next` in the form in which they replace `stored`.
///
/// # Errors
/// An older node could not read them, or a token that expires would create access that outlives it.
pub(super) fn to_store(
    call: &Call,
    stored: &ManagedSettings,
    mut next: ManagedSettings,
) -> Answer<ManagedSettings> {
    if call.admin.catalog.supports_version_7() {
        next = next.with_hashed_tokens().map_err(refusal)?;
    } else if next.has_newer_tokens() {
        return Err(needs_update());
    }
    let access = next.within("admin");
    let stored = stored.index();
    let mut objects = access.objects().into_iter();
    let has_new_access = objects.any(|(key, object)| stored.get(&key) != Some(object));
    if has_new_access && call.admin.tokens.end_of_access(&call.caller)?.is_some() {
        let what = "a token that expires can only remove entries of `admin`; create tokens with `dunlin tokens add`";
        return Err(reply::error(ErrorCode::Forbidden, what));
    }
    Ok(next)
}
