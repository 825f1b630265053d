//! Configuration as written by the operator. `schema.json` describes the keys.

use std::collections::BTreeMap;

use dunlin_sdk::template::Template;
use serde::Deserialize;

/// Configuration before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub url: String,
    pub api: Option<Api>,
    pub database: Option<String>,
    pub retention_policy: Option<String>,
    pub bucket: Option<String>,
    pub org: Option<String>,
    pub token: Option<String>,
    pub username: Option<String>,
    pub password: Option<String>,
    pub timeout_ms: Option<u64>,
    pub measurement: Option<String>,
    pub tags: Option<BTreeMap<String, String>>,
    #[serde(default)]
    pub fields: BTreeMap<String, String>,
    pub fields_from: Option<String>,
    #[serde(default)]
    pub value_per_type: bool,
    #[serde(default)]
    pub types: BTreeMap<String, FieldType>,
    pub timestamp: Option<String>,
    pub timestamp_unit: Option<TimeUnit>,
}

/// Version of the API for writing.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Api {
    V1,
    V2,
    V3,
}

/// Type to which the values of a field are converted.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum FieldType {
    Float,
    Integer,
    Unsigned,
    Boolean,
    String,
    /// The field is not written.
    Ignore,
}

/// Unit of numeric timestamps.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimeUnit {
    S,
    Ms,
    Us,
    Ns,
}

/// Parses a template. The error starts with its key in the configuration.
pub fn template(key: &str, text: &str) -> Result<Template, String> {
    Template::parse(text).map_err(|error| format!("{key}: {error}"))
}
