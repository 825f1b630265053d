//! Replaces the `rule_preview` module in builds without the feature `plugins`.

use std::path::PathBuf;

use dunlin_api::rules::{RulePreview, RuleTrial};

use crate::plugins::PluginError;

/// Reports that this build has no rules.
pub fn preview(_: &RuleTrial, _: Option<PathBuf>) -> RulePreview {
    RulePreview {
        error: Some(PluginError::NotBuilt.to_string()),
        ..RulePreview::default()
    }
}
