//! Managed settings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::feeds::Unconfirmed;
use crate::operation::{Audit, Operation, Role};
use crate::parameter::Parameter;

pub const SHOW: Operation<(), Settings> = Operation::get(
    "get_settings",
    "settings",
    "Managed settings, and the objects that files define instead",
);

pub const HISTORY: Operation<(), SettingsVersions> = Operation::get(
    "list_settings_versions",
    "settings/history",
    "Recent changes of the managed settings",
);

pub const STATUS: Operation<(), SettingsStatus> = Operation::get(
    "get_settings_status",
    "settings/status",
    "Whether each node has applied the managed settings",
)
.parameters(&[AWAITED_VERSION]);

pub const EDIT: Operation<SettingsEdit, SettingsChanged> = Operation::post(
    "update_settings",
    "settings",
    "Change managed settings on all nodes",
)
.role(Role::Admin)
.parameters(CHANGE_PARAMETERS)
.or_question::<Unconfirmed>();

pub const ROLL_BACK: Operation<SettingsRollback, SettingsChanged> = Operation::post(
    "roll_back_settings",
    "settings/rollback",
    "Return to earlier managed settings",
)
.role(Role::Admin)
.parameters(CHANGE_PARAMETERS)
.or_question::<Unconfirmed>()
.audit_request_fields(&["to", "key", "undo"]);

pub const UPLOAD: Operation<Upload, Uploaded> = Operation::post(
    "upload_file",
    "settings/uploads",
    "Upload a file for managed settings",
)
.role(Role::Admin)
.audit_response_fields(&["path"]);

pub const CHECK: Operation<SettingsCandidate, ()> = Operation::post(
    "check_settings",
    "settings/check",
    "Check settings on this node, for another node that makes a change",
)
.role(Role::Admin)
.audit(Audit::Unrecorded);

const CHANGE_PARAMETERS: &[Parameter] = &[
    Parameter::number(
        "version",
        "Fail with 409 unless the managed settings have this version. It doesn't cover queues, streams and rules; see `catalog_digest`",
    ),
    CATALOG_DIGEST,
    Parameter::flag("dry_run", "Only check the change and show the differences"),
    CONFIRM,
];
pub const CATALOG_DIGEST: Parameter = Parameter::text(
    "catalog_digest",
    "Fail with 409 unless the queues, streams and rules are those of the dry run that has returned this `catalog_digest`",
);
pub const CONFIRM: Parameter = Parameter::text(
    "confirm",
    "Required if the change can delete messages, stop collecting them or widen access: `confirm` of a dry run or of the response 428, or `true`",
);
const AWAITED_VERSION: Parameter = Parameter::number(
    "version",
    "Count nodes without this version of the settings as pending",
);

/// Change of the managed settings. Its parts apply in the order `unset`, `copy`, `toml`, `set`, `set_rules`. Keys name list entries
/// as in `tenants.acme.max_connections`. The text `(secret)` keeps the stored secret of its key.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SettingsEdit {
    /// Keys whose values are removed.
    pub unset: Vec<String>,
    /// For each key, the key whose value it gets, including secrets. Both must be entries of the same list.
    pub copy: BTreeMap<String, String>,
    /// Objects in the syntax of the configuration file. Each replaces the object with the same name. Can also have
    /// `queues`, `streams`, and access rules in `acl`.
    pub toml: Option<String>,
    /// Whether to start from empty settings, so that objects that the request lacks are removed. Queues, streams and
    /// rules are only removed from the lists that `toml` has, and no messages are deleted with them.
    pub prune: bool,
    /// New values by key.
    pub set: Map<String, Value>,
    /// New rules of the plugin `builtin:rules` by key, in the form of `rules` in the list of the settings.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub set_rules: BTreeMap<String, Map<String, Value>>,
    /// Version of the settings that the request edits. Only its differences from that version are applied, and it fails
    /// with 409 if a later version has changed the same value or list entry. Excludes `copy`, and doesn't cover queues,
    /// streams and access rules.
    #[serde(
        deserialize_with = "crate::integer::read",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(range(max = u32::MAX))]
    pub base_version: Option<u32>,
    /// Whether to fail with 409 if `toml` has an object, queue or stream that exists already.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_new: bool,
}

/// Return to earlier managed settings. Also undoes what the later versions have changed in queues, streams and access
/// rules. Removed or replaced admin tokens don't return.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("not" = {
    "required": ["undo"],
    "properties": { "undo": { "type": "integer" } },
    "anyOf": [
        { "required": ["to"], "properties": { "to": { "type": "integer" } } },
        { "required": ["key"], "properties": { "key": { "type": "string" } } }
    ]
}))]
pub struct SettingsRollback {
    /// Version to return to. The default is the one before the last change of `key`.
    #[serde(deserialize_with = "crate::integer::read")]
    #[schemars(range(max = u32::MAX))]
    pub to: Option<u32>,
    /// Only this key, such as `plugins.auth`.
    pub key: Option<String>,
    /// Version to undo, instead of `to` and `key`. Later versions stay, and the request fails with 409 if one of them has
    /// changed the same value or list entry.
    #[serde(
        deserialize_with = "crate::integer::read",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(range(max = u32::MAX))]
    pub undo: Option<u32>,
}

/// Settings that one node asks another one to check.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingsCandidate {
    /// All managed settings after the change.
    pub settings: Value,
    /// Whether the change will not be committed.
    pub dry_run: bool,
}

/// File for managed settings, such as a plugin or a certificate.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Upload {
    /// Content in Base64, at most 32 MiB before encoding.
    pub content_base64: String,
}

responses! {
    /// Objects that are managed, or that the configuration of this node defines instead.
    pub struct Settings {
        /// Number of changes of the managed settings so far.
        pub version: u64,
        /// Objects of the node's configuration, followed by the managed ones.
        pub objects: Vec<SettingsObject>,
        /// All managed objects in TOML, with masked secrets.
        pub toml: String,
        /// Reason why nobody can change the managed settings.
        pub read_only: Option<String>,
        /// Managed queues, streams and access rules in TOML. They are not part of `objects` and `toml`.
        pub catalog_toml: String,
    }

    /// Entry of a list, such as `tenants.acme`, or single value, such as `limits.connections`.
    pub struct SettingsObject {
        /// Key of the object.
        pub key: String,
        /// Whether the object is managed. Others are read-only.
        pub managed: bool,
        /// `managed`, or the file or environment variable that defines the object.
        pub origin: String,
        /// Whether this node ignores the managed object, because its configuration overrides or disables it.
        pub ignored: bool,
        /// Value with masked secrets.
        pub value: Value,
        /// The object as a TOML document.
        pub toml: String,
    } optional {
        /// Rules of a plugin `builtin:rules`. Their conditions have `value_text`, which is the `value` as written in TOML.
        pub rules: Option<Vec<Map<String, Value>>>,
    }

    /// Result of a change of the managed settings.
    pub struct SettingsChanged {
        /// Version after the request. A dry run, or a request that changes nothing, adds none.
        pub version: u64,
        /// Differences, such as `limits.connections: not set -> 20`.
        pub changes: Vec<String>,
        /// Warnings about the new settings.
        pub warnings: Vec<String>,
        /// Result on each node.
        pub nodes: Vec<NodeSettings>,
    } optional {
        /// After a dry run of a change that needs a confirmation, the value for the parameter `confirm`. `warnings` names
        /// the effects.
        pub confirm: Option<String>,
        /// After a dry run that has compared queues, streams or rules, the value for the parameter `catalog_digest`.
        pub catalog_digest: Option<String>,
    }

    /// State of the managed settings on all nodes.
    pub struct SettingsStatus {
        /// State of each node.
        pub nodes: Vec<NodeSettings>,
    }

    /// State of the managed settings on one node.
    pub struct NodeSettings {
        /// Name of the node.
        pub node: String,
        /// `applied`, `pending`, `failed`, `unreachable`, or `valid` after a dry run.
        pub state: String,
        /// Reason for the state `failed`.
        pub error: Option<String>,
        /// In the state `applied`, the keys of the managed objects that the node's configuration overrides or disables.
        pub ignored: Vec<String>,
        /// Changes of the node's file that wait for a restart.
        pub pending_restart: Vec<String>,
    }

    /// Recent changes of the managed settings.
    pub struct SettingsVersions {
        /// Versions, newest first.
        pub versions: Vec<SettingsVersion>,
    }

    /// Version of the managed settings.
    pub struct SettingsVersion {
        /// Number of the version.
        pub version: u64,
        /// Time of the change, in milliseconds since 1970.
        pub at: u64,
        /// Name of the token that made the change.
        pub by: Option<String>,
        /// Differences from the previous version, with masked secrets.
        pub changes: Vec<String>,
    }

    /// Uploaded file.
    pub struct Uploaded {
        /// Value for a key that names a file: `sha256:` and the digest.
        pub path: String,
    }
}
