//! Component exports, which the broker calls.

use std::{marker::PhantomData, panic};

use crate::{
    Client, Plugin, Question, Request,
    guest::bindings::exports::dunlin::plugin::{acl, auth, filter, plugin},
    log,
};

/// Storage for the plugin instance in the plugin's crate. The export macros implement it.
pub trait Holder: 'static {
    /// Type of the plugin.
    type Plugin: Plugin;

    /// Calls a function with the instance, which is `None` before it is configured.
    fn with<R>(work: impl FnOnce(&mut Option<Self::Plugin>) -> R) -> R;
}

/// Component exports of a plugin whose manifest doesn't depend on its configuration.
pub struct Exports<H>(PhantomData<H>);

/// Component exports of an [`crate::Acl`].
pub type Acl<H> = Exports<H>;

/// Component exports of an [`crate::Auth`].
pub type Auth<H> = Exports<H>;

/// Component exports of a [`crate::Filter`].
pub struct Filter<H>(PhantomData<H>);

impl<H: Holder> plugin::Guest for Exports<H> {
    fn describe() -> String {
        log_panics();
        H::Plugin::describe().to_json()
    }

    fn configure(config: String) -> Result<(), String> {
        configure::<H>(&config)
    }
}

impl<H: Holder<Plugin: crate::Filter>> plugin::Guest for Filter<H> {
    fn describe() -> String {
        log_panics();
        let mut manifest = H::Plugin::describe();
        let configured = H::with(|plugin| plugin.as_ref().map(crate::Filter::configured_topics));
        if let Some(topics) = configured {
            manifest.topics = topics;
        }
        manifest.to_json()
    }

    fn configure(config: String) -> Result<(), String> {
        configure::<H>(&config)
    }
}

impl<H: Holder<Plugin: crate::Acl>> acl::Guest for Acl<H> {
    fn authorize(who: acl::Client, questions: Vec<acl::Question>) -> Vec<acl::Answer> {
        let client = Client::from(who);
        let questions: Vec<Question> = questions.into_iter().map(Question::from).collect();
        let answers = with::<H, _>(|plugin| crate::Acl::authorize_all(plugin, &client, &questions));
        answers.into_iter().map(acl::Answer::from).collect()
    }
}

impl<H: Holder<Plugin: crate::Auth>> auth::Guest for Auth<H> {
    fn authenticate(request: auth::Request) -> auth::Outcome {
        let request = Request::from(request);
        with::<H, _>(|plugin| crate::Auth::authenticate(plugin, &request)).into()
    }

    fn resume(request: auth::Request, state: Vec<u8>, data: Vec<u8>) -> auth::Outcome {
        let request = Request::from(request);
        with::<H, _>(|plugin| crate::Auth::resume(plugin, &request, &state, &data)).into()
    }
}

impl<H: Holder<Plugin: crate::Filter>> filter::Guest for Filter<H> {
    fn on_publish(who: filter::Client, message: filter::Message) -> filter::Verdict {
        let client = Client::from(who);
        let message = message.into();
        with::<H, _>(|plugin| crate::Filter::on_publish(plugin, &client, &message)).into()
    }
}

fn configure<H: Holder>(config: &str) -> Result<(), String> {
    log_panics();
    let config: H::Plugin = serde_json::from_str(config).map_err(|error| error.to_string())?;
    let plugin = config.configure()?;
    H::with(|instance| *instance = Some(plugin));
    Ok(())
}

pub(super) fn with<H: Holder, R>(work: impl FnOnce(&mut H::Plugin) -> R) -> R {
    H::with(|instance| match instance {
        Some(plugin) => work(plugin),
        None => panic!("called before configure"),
    })
}

/// Logs the message of a panic, because the instance ends without returning an error.
fn log_panics() {
    panic::set_hook(Box::new(|panic| log::error(panic.to_string())));
}
