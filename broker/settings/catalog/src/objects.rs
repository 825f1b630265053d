//! Queues, streams and access rules as the lists of a file for `dunlin config apply`, and the record of their changes.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_config::{Diagnostic, Sha256Digest};
use dunlin_queues::{FeedId, FeedKind};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::catalog::{Catalog, to_json};
use crate::feeds::FeedSettings;
use crate::rules::RuleRecord;

/// Key of the list of access rules.
pub const ACL: &str = "acl";
/// Keys of all lists.
pub const LISTS: [&str; 3] = [ACL, list_of(FeedKind::Queue), list_of(FeedKind::Stream)];
/// Length of [`Objects::digest`], which operators type.
pub const DIGEST_DIGITS: usize = 12;

/// Managed queues, streams and access rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Objects {
    pub feeds: BTreeMap<FeedId, FeedSettings>,
    /// Rules without their IDs. Their order has no effect on access.
    pub rules: BTreeSet<RuleRecord>,
    /// Keys of the lists that are present, even if they are empty.
    pub lists: BTreeSet<&'static str>,
}

/// Changes that one version of the settings has made to queues, streams and rules.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct ObjectChanges {
    /// Changes by the key of the record, such as `queue/jobs`.
    pub feeds: BTreeMap<String, FeedChange>,
    pub added_rules: Vec<RuleRecord>,
    pub removed_rules: Vec<RuleRecord>,
}

/// Definitions of a queue or stream around a change. `None` means that it is not declared.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct FeedChange {
    pub before: Option<FeedSettings>,
    pub after: Option<FeedSettings>,
}

impl ObjectChanges {
    /// Maximum size of the records of all versions. 10,000 typical rules have 900 kB.
    pub const MAX_BYTES: usize = 2 << 20;

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the number of bytes that are stored.
    pub fn bytes(&self) -> usize {
        if self.is_empty() {
            0
        } else {
            to_json(self).len()
        }
    }
}

impl Objects {
    /// Returns the objects of a catalog. Only lists with entries are present.
    pub fn of(catalog: &Catalog) -> Self {
        let mut objects = Objects::default();
        for id in catalog.feed_ids() {
            if let Some(mut settings) = catalog.feed_settings(&id) {
                settings.retain(|_, value| !value.is_null());
                objects.lists.insert(list_of(id.kind()));
                objects.feeds.insert(id, settings);
            }
        }
        objects.rules.extend(catalog.rules().into_values());
        if !objects.rules.is_empty() {
            objects.lists.insert(ACL);
        }
        objects
    }

    /// Removes the lists from a document, and returns their objects. Doesn't check the values of their keys.
    ///
    /// # Errors
    /// A list or one of its entries has the wrong form.
    pub fn take_from(document: &mut Value) -> Result<Self, Diagnostic> {
        let mut objects = Objects::default();
        for kind in [FeedKind::Queue, FeedKind::Stream] {
            let list = list_of(kind);
            for settings in objects.take_list(document, list)? {
                let added = objects.add_feed(kind, settings);
                added.map_err(|text| Diagnostic::managed(list, text))?;
            }
        }
        for (index, fields) in objects.take_list(document, ACL)?.into_iter().enumerate() {
            let rule = read_rule(fields)
                .map_err(|text| Diagnostic::managed(ACL, format!("entry {}: {text}", index + 1)))?;
            objects.rules.insert(rule);
        }
        Ok(objects)
    }

    /// Returns `document`, which must be a table, with the lists added.
    pub fn added_to(&self, mut document: Value) -> Value {
        let mut lists = BTreeMap::<&str, Vec<Value>>::new();
        lists.extend(self.lists.iter().map(|list| (*list, Vec::new())));
        for (id, settings) in &self.feeds {
            let mut entry = json!(settings);
            entry["name"] = id.name().into();
            lists.entry(list_of(id.kind())).or_default().push(entry);
        }
        for rule in &self.rules {
            let mut entry = json!({ "access": rule.access, "topic": rule.topic });
            if let Some(user) = &rule.user {
                entry["user"] = user.as_str().into();
            }
            if rule.user.is_none() || rule.clients != "user" {
                entry["clients"] = rule.clients.as_str().into();
            }
            lists.entry(ACL).or_default().push(entry);
        }
        for (list, entries) in lists {
            document[list] = entries.into();
        }
        document
    }

    /// Returns a short text that differs if the objects differ. It is the same on all nodes.
    pub fn digest(&self) -> String {
        let text = self.added_to(json!({})).to_string();
        let mut digest = Sha256Digest(Sha256::digest(text).into()).to_string();
        digest.truncate(DIGEST_DIGITS);
        digest
    }

    fn take_list(
        &mut self,
        document: &mut Value,
        list: &'static str,
    ) -> Result<Vec<Map<String, Value>>, Diagnostic> {
        let table = document.as_object_mut();
        let Some(entries) = table.and_then(|table| table.remove(list)) else {
            return Ok(Vec::new());
        };
        self.lists.insert(list);
        serde_json::from_value(entries).map_err(|_| {
            let text = format!("needs a list of tables; in TOML, write [[{list}]]");
            Diagnostic::managed(list, text)
        })
    }

    fn add_feed(&mut self, kind: FeedKind, mut settings: FeedSettings) -> Result<(), String> {
        let Some(Value::String(name)) = settings.remove("name") else {
            return Err("each entry must be a table with a `name`".into());
        };
        let id = FeedId::new(kind, &name).map_err(|error| format!("{name:?}: {error}"))?;
        if self.feeds.insert(id, settings).is_some() {
            return Err(format!(
                "has two entries named {name:?}; rename or remove one"
            ));
        }
        Ok(())
    }
}

/// Returns the key of the list of queues or streams.
pub const fn list_of(kind: FeedKind) -> &'static str {
    match kind {
        FeedKind::Queue => "queues",
        FeedKind::Stream => "streams",
    }
}

/// Converts an entry of the list of rules, in which `user` makes `clients` optional.
fn read_rule(mut fields: Map<String, Value>) -> Result<RuleRecord, String> {
    if !fields.contains_key("clients") {
        if !fields.contains_key("user") {
            return Err("set either `user`, or `clients` to \"all\" or \"anonymous\"".into());
        }
        fields.insert("clients".into(), "user".into());
    }
    serde_json::from_value(Value::Object(fields)).map_err(|error| error.to_string())
}
