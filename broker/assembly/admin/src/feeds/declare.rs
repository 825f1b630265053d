//! Declares and changes queues and streams. Their definitions are stored with the managed users and rules.

use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::feeds::{Declared, Patch, QueueDefinition, REPLACE, StreamDefinition};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::Edit;
use dunlin_catalog::feeds::FeedSettings;
use dunlin_data_dir::storage::Storage;
use dunlin_managed::catalog::deletions;
use dunlin_queues::FeedKind::{self, Queue, Stream};
use dunlin_queues::{FeedId, TOPIC_REMOVAL_DELAY};
use schemars::schema_for;
use tokio::time::{sleep, timeout};

use super::changes::Transition;
use super::request::{kind_from_path, refuse_configured, stored_messages};
use super::{describe, ownership};
use crate::access::change;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;
use crate::http::request_body::parse_json;

/// Time for which a request waits until a new definition is in effect.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits of a definition, and of a patch, which has up to three lists of 1,024 topics. A tenant's settings have 4 KiB, but
/// a request may indent them and escape each character.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    tenant_bytes: 64 << 10,
    values: 4096,
    ..BodyLimits::LARGE
};

pub async fn declare(call: &Call) -> Answer<Declared> {
    let admin = &call.admin;
    let id = changeable_feed_id(call)?;
    let edit = Edit::SetFeed {
        id: id.clone(),
        settings: parse_json(&call.body)?,
        may_replace: call.flag(REPLACE.name) != Some(false),
    };
    if admin.catalog.current().pending_deletion(&id).is_some() {
        // Ignore a failure: the deletion then stays pending, and `apply` refuses the edit.
        let _ = deletions::finish(&admin.catalog, &admin.feeds, &id).await;
    }
    apply(call, &id, &edit).await
}

pub async fn patch(call: &Call) -> Answer<Declared> {
    let id = changeable_feed_id(call)?;
    let patch = parse_json(&call.body)?;
    validate_settings_to_unset(id.kind(), &patch).map_err(|what| reply::bad_request(&what))?;
    let edit = Edit::PatchFeed {
        id: id.clone(),
        patch,
    };
    apply(call, &id, &edit).await
}

/// Commits a new definition, and waits until it is in effect.
async fn apply(call: &Call, id: &FeedId, edit: &Edit) -> Answer<Declared> {
    let admin = &call.admin;
    let stored = stored_messages(call, id).await;
    // `commit` tries the edit before its check, and the errors of an edit quote the old settings.
    ownership::check_change(&call.caller, &admin.catalog.current(), id, edit, stored)?;
    let check = |base: &Catalog| {
        ownership::check_change(&call.caller, base, id, edit, stored)?;
        let transition = Transition::new(base, id, edit)?;
        if let Edit::PatchFeed { patch, .. } = edit {
            transition.check_expected(&patch.expect)?;
        }
        transition.check_partitions(call)?;
        transition.check_confirmation(call, stored)
    };
    let (base, changed) = change::commit(call, edit, check).await?;
    let transition = Transition::new(&base, id, edit)?;
    let waited = wait_until_in_effect(call, &transition, changed.version).await;
    waited.map_err(|what| reply::error(ErrorCode::Unconfirmed, &what))?;
    let was_declared = base.has_feed(id);
    let has_messages = stored != Some(0);
    let warnings = transition.new.warnings();
    Ok(Declared {
        created: !was_declared && !has_messages,
        missing: changed.missing,
        changes: was_declared.then(|| transition.changes()),
        kept: (!was_declared && has_messages).then_some(stored),
        partition_bytes: describe::partition_bytes(&transition.new),
        warning: (!warnings.is_empty()).then(|| warnings.join(". Also, ")),
    })
}

/// Waits until a definition that this version of the catalog has is in effect.
///
/// # Errors
/// The time is up. The text is for the operator.
pub async fn wait_until_in_effect(
    call: &Call,
    transition: &Transition,
    version: u64,
) -> Result<(), String> {
    let admin = &call.admin;
    let id = &transition.new.id;
    let opened = async {
        while !admin.catalog.wait_for(version).await {}
        admin.feeds.feeds.wait_until_open(|other| other == id).await;
    };
    if timeout(OPEN_TIMEOUT, opened).await.is_err() {
        return Err(format!(
            "{id} is declared, but doesn't take all its topics yet: check that its node is up, and look for errors in that node's log"
        ));
    }
    if transition.removes_topics() {
        // The node that runs the queue or stream doesn't report when it has unsubscribed, so wait for a fixed time.
        sleep(2 * TOPIC_REMOVAL_DELAY).await;
    }
    Ok(())
}

/// Returns the reason why this broker can have no queues and streams, if there is one.
pub fn obstacle(call: &Call) -> Option<String> {
    matches!(call.admin.storage, Storage::Memory)
        .then(|| "queues and streams keep their messages on disk: set `store = \"disk\"`".into())
}

/// Refuses a queue or stream whose definition the API may not set.
pub fn expect_declarable(call: &Call, id: &FeedId) -> Answer<()> {
    if let Some(what) = obstacle(call) {
        return Err(reply::error(ErrorCode::Forbidden, &what));
    }
    ownership::check_name(&call.caller, id.name())?;
    refuse_configured(call, id, "change it there")
}

/// Returns the ID of the queue or stream named in the URL path, if the API may set its definition.
fn changeable_feed_id(call: &Call) -> Answer<FeedId> {
    let id = FeedId::new(kind_from_path(call), call.text("name").unwrap_or_default());
    let id = id.map_err(|error| reply::bad_request(&error.to_string()))?;
    expect_declarable(call, &id)?;
    Ok(id)
}

fn validate_settings_to_unset(kind: FeedKind, patch: &Patch<FeedSettings>) -> Result<(), String> {
    let schema = match kind {
        Queue => schema_for!(QueueDefinition),
        Stream => schema_for!(StreamDefinition),
    };
    let settings = schema.as_value()["properties"]
        .as_object()
        .into_iter()
        .flatten();
    let mut optional = Vec::from_iter(settings.map(|(name, _)| name.as_str()));
    optional.retain(|name| *name != "topics");
    for name in &patch.unset {
        if !optional.contains(&name.as_str()) {
            return Err(format!(
                "cannot unset {name:?}: choose from {}",
                optional.join(", ")
            ));
        }
        if patch.settings.contains_key(name) {
            return Err(format!("`{name}`: either set or unset it"));
        }
    }
    Ok(())
}
