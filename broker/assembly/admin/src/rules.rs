//! `rules/preview`: tries a rule on a message.

use dunlin_api::rules::{RulePreview, RuleTrial};
use dunlin_config::StoreKind;
use dunlin_config::managed::ManagedSettings;
use dunlin_os::blocking::in_background;
use dunlin_plugin_loader::rule_preview;
use tokio::sync::Mutex;

use crate::call::Call;
use crate::http::reply::Answer;
use crate::http::request_body::BodyLimits;
use crate::settings::rule_text;

/// Limits of a rule together with its message: those of the settings that could contain the rule.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: ManagedSettings::MAX_BYTES,
    values: ManagedSettings::MAX_VALUES,
    objects: ManagedSettings::MAX_TABLES,
    ..BodyLimits::SMALL
};

/// Lets one preview run at a time. The limit of admin connections bounds those that wait.
static TURN: Mutex<()> = Mutex::const_new(());

pub async fn preview(call: &Call, mut trial: RuleTrial) -> Answer<RulePreview> {
    if let Err(error) = rule_text::read_values(&mut trial.rule) {
        return Ok(RulePreview {
            error: Some(error),
            ..RulePreview::default()
        });
    }
    let code_cache = {
        let running = call.admin.config.running();
        let config = &running.current.config;
        (config.store == StoreKind::Disk).then(|| config.data_dir.join("plugins"))
    };
    let turn = TURN.lock().await;
    let work = move || {
        // The thread keeps the turn, because it continues if the caller disconnects.
        let _turn = turn;
        rule_preview::preview(&trial, code_cache)
    };
    Ok(in_background(work).await)
}
