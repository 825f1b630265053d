//! `config`: shows the configuration with the origin of each value.

use dunlin_api::operations::{Configuration, Setting};
use dunlin_config::effective::{EffectiveSetting, effective_settings};
use dunlin_config::schema::tree::Origin;

use crate::call::Call;
use crate::http::reply::Answer;

pub async fn list(call: &Call) -> Answer<Configuration> {
    let in_force = call.admin.config.running();
    let request = &call.admin.config.request;
    let next = dunlin_config::load(request).and_then(|local| {
        local.with_managed(&in_force.current.managed, call.admin.uploads().directory())
    });
    let schemas = call.admin.listeners.borrow().plugins().schemas();
    let settings = effective_settings(
        &in_force,
        next.as_ref().ok().map(|loaded| &loaded.config),
        &schemas,
    );
    let file = request.source.path().map(|path| path.display().to_string());
    Ok(Configuration {
        node: call.admin.name.clone(),
        file,
        options: request.to_arguments(&in_force.current.config),
        start: request.start_command(&in_force.current.config),
        settings: settings.into_iter().map(setting).collect(),
        error: next.err().map(|invalid| invalid.to_string()),
    })
}

fn setting(setting: EffectiveSetting) -> Setting {
    let when = if setting.needs_restart {
        "at the next start"
    } else {
        "at once"
    };
    Setting {
        key: setting.key,
        value: setting.value,
        origin: match setting.origin {
            Origin::Variable(name) => name,
            origin => origin.to_string(),
        },
        meaning: setting.meaning,
        next: setting.pending,
        when: when.into(),
    }
}
