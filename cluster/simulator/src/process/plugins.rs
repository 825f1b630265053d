//! Loads the plugins of the managed settings in a simulated process.

use std::rc::Rc;
use std::time::Duration;

use dunlin_config::managed::ManagedSettings;
use tokio::time::{sleep, timeout};

use super::broker::{Broker, Role};
use super::uploads;
use crate::bug::Bug;
use crate::plugin::Plugin;

/// Time to load a plugin whose code is cached.
const CACHED_LOAD_TIME: Duration = Duration::from_millis(10);
/// Time after which settings that could not be applied are tried again, as in the server.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Loads the plugin of `settings` from the machine's files. Returns its number, or 0 if there is none.
pub async fn load(broker: &Broker, settings: &ManagedSettings) -> Result<u64, String> {
    let machine = &broker.machine;
    let Some(digest) = settings.uploads().pop_first() else {
        return Ok(0);
    };
    let plugin = machine
        .data
        .borrow()
        .uploads
        .get(&digest)
        .map(|file| Plugin::from_file(file));
    let plugin = plugin.ok_or("the uploaded file is missing")?;
    if machine.forbidden_plugin.get() == Some(plugin.number) {
        return Err("the configuration of this node forbids the plugin".into());
    }
    let is_cached = machine
        .data
        .borrow()
        .compiled_plugins
        .contains(&plugin.number);
    sleep(if is_cached {
        CACHED_LOAD_TIME
    } else {
        plugin.compile_time
    })
    .await;
    machine
        .data
        .borrow_mut()
        .compiled_plugins
        .insert(plugin.number);
    if broker.has_bug(Bug::CasesRunAtEachStart)
        && machine.environment.now.get() > plugin.cases_expire_at
    {
        return Err("a test case of the plugin fails".into());
    }
    Ok(plugin.number)
}

/// Like [`load`], but first fetches the file if the machine lacks it.
pub async fn fetch_and_load(broker: &Broker, settings: &ManagedSettings) -> Result<u64, String> {
    uploads::fetch(broker, settings).await?;
    load(broker, settings).await
}

/// Applies each change of the managed settings, like the server's main loop. Never returns.
pub async fn keep_applying(broker: Rc<Broker>) {
    let progress = &broker.catalog.settings;
    loop {
        if progress.is_pending() {
            // The settings are tried again in both cases.
            let _ = timeout(RETRY_INTERVAL, progress.wait_for_change()).await;
        } else {
            progress.wait_for_change().await;
        }
        let wanted = progress.wanted();
        if broker.role != Role::Node {
            // A failover instance gets the settings and the compiled code from its parent.
            sleep(CACHED_LOAD_TIME).await;
            progress.set_running(wanted);
            continue;
        }
        match fetch_and_load(&broker, &wanted).await {
            Ok(number) => {
                broker.use_plugin(number, &wanted);
                progress.set_running(wanted);
            }
            Err(error) => progress.set_failed(&wanted, error),
        }
    }
}
