//! Differences between two definitions of a queue or stream, and the confirmation of those that delete messages.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::feeds::{CONFIRM, ChangedSetting, Unconfirmed};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::Edit;
use dunlin_queues::{Definition, FeedId, ManageError, Settings};
use dunlin_reconciler::partitions;
use dunlin_router::{Retention, WhenFull};
use serde_json::{Map, Value};

use super::describe;
use super::request::failure;
use crate::access::change;
use crate::call::Call;
use crate::http::reply::{self, Answer};

/// Retention of a queue or stream that has no definition: no stored message is deleted.
const KEEP_ALL: Retention = Retention {
    max_age: Duration::MAX,
    max_bytes: usize::MAX,
};

/// Definitions of a queue or stream before and after an edit.
pub struct Transition {
    old: Option<Definition>,
    pub new: Definition,
}

impl Transition {
    /// Returns the effect of an edit on `base`, or an error response if the edit is not possible.
    pub fn new(base: &Catalog, id: &FeedId, edit: &Edit) -> Answer<Self> {
        let next = change::prepare(base, edit)?;
        Self::between(base, &next, id).ok_or_else(|| failure(id, ManageError::NotFound))
    }

    /// Returns the definitions in two catalogs, or `None` if `next` has none.
    pub fn between(base: &Catalog, next: &Catalog, id: &FeedId) -> Option<Self> {
        Some(Transition {
            old: base.feed(id),
            new: next.feed(id)?,
        })
    }

    /// Returns the settings that get another value, sorted by name.
    pub fn changes(&self) -> Vec<ChangedSetting> {
        let old = self.old.as_ref().map_or(Value::Null, describe::settings);
        let new = describe::settings(&self.new);
        let both = [&old, &new].into_iter().filter_map(Value::as_object);
        let mut names = BTreeSet::from_iter(both.flatten().map(|(name, _)| name.as_str()));
        names.retain(|&name| old[name] != new[name]);
        let change = |name: &str| ChangedSetting {
            name: name.into(),
            old: text(&old[name]),
            new: text(&new[name]),
        };
        names.into_iter().map(change).collect()
    }

    pub fn removes_topics(&self) -> bool {
        let mut topics = self.old.iter().flat_map(|old| &old.topics);
        topics.any(|topic| !self.new.topics.contains(topic))
    }

    /// Refuses a change to the partitions of stored messages.
    pub fn check_partitions(&self, call: &Call) -> Answer<()> {
        match partitions::refused_change(&self.new, &call.admin.router) {
            Some(change) => Err(reply::conflict(&change.to_string())),
            None => Ok(()),
        }
    }

    /// Refuses to overwrite a setting that no longer has the value in `expected`.
    pub fn check_expected(&self, expected: &Map<String, Value>) -> Answer<()> {
        let describe = |ChangedSetting { name, old, .. }: ChangedSetting| {
            let read = text(expected.get(&name)?);
            (read != old).then(|| format!("`{name}` from {read} to {old}"))
        };
        let others = Vec::from_iter(self.changes().into_iter().filter_map(describe));
        if others.is_empty() {
            return Ok(());
        }
        Err(reply::conflict(&format!(
            "someone else has changed {}, so nothing was applied: start again from the new settings of {}",
            others.join(" and "),
            self.new.id
        )))
    }

    /// Checks the parameter [`CONFIRM`]. `stored` is the number of stored messages, if it is known.
    pub fn check_confirmation(&self, call: &Call, stored: Option<u64>) -> Answer<()> {
        let id = &self.new.id;
        let changes = self.changes();
        let confirm = fingerprint(&changes);
        match call.text(CONFIRM.name) {
            None => Ok(()),
            Some("ask") => {
                let Some(error) = self.loss(stored) else {
                    return Ok(());
                };
                let code = ErrorCode::ConfirmationRequired;
                let body = Unconfirmed {
                    code: Some(code),
                    error,
                    changes,
                    confirm,
                };
                Err(reply::with_json(reply::status_of(code), &body))
            }
            Some(given) if given == confirm => Ok(()),
            Some(_) => Err(reply::conflict(&format!(
                "the settings of {id} have changed since the question, so nothing was applied: check them and try again"
            ))),
        }
    }

    /// Describes how the change can delete messages, if it can. `stored` is their number, if it is known.
    pub fn loss(&self, stored: Option<u64>) -> Option<String> {
        if stored == Some(0) || !self.lowers_retention() {
            return None;
        }
        let id = &self.new.id;
        let count = stored.map_or("their node is unavailable".into(), |count| {
            format!("it has {count}")
        });
        Some(format!(
            "the new limits can delete stored messages of {id} at once ({count})"
        ))
    }

    fn lowers_retention(&self) -> bool {
        let old = self.old.as_ref().map_or(KEEP_ALL, retention);
        let new = retention(&self.new);
        new.max_age < old.max_age || new.max_bytes < old.max_bytes
    }
}

/// Returns the limits beyond which stored messages are deleted.
fn retention(definition: &Definition) -> Retention {
    match &definition.settings {
        Settings::Stream(retention) => *retention,
        Settings::Queue(queue) => Retention {
            max_age: queue.max_age.unwrap_or(KEEP_ALL.max_age),
            max_bytes: match (queue.when_full, queue.max_bytes) {
                (WhenFull::DropOldest, Some(bytes)) => bytes,
                _ => KEEP_ALL.max_bytes,
            },
        },
    }
}

fn fingerprint(changes: &[ChangedSetting]) -> String {
    let mut hasher = DefaultHasher::new();
    changes.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "none".into(),
        Value::String(text) => text.clone(),
        Value::Array(values) => Vec::from_iter(values.iter().map(text)).join(", "),
        other => other.to_string(),
    }
}
