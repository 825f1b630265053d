//! `dunlin request`: publishes a message through the HTTP API, and prints the reply.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_api::messages::{PUBLISH, Payload, Publish, RequestProperty};

use super::api_client::ApiClient;
use super::output::{print, print_line};
use crate::arguments::RequestOptions;
use crate::error::{Error, Result, format_err};

/// Runs `dunlin request`.
///
/// # Errors
/// The broker cannot be reached or returned an error, no subscriber got the message, or no reply arrived in time.
pub fn request(options: RequestOptions) -> Result<()> {
    let properties = options.properties.into_iter();
    let body = Publish {
        topic: options.topic,
        payload: options.message,
        qos: options.qos,
        reply_timeout_ms: (options.wait > 0).then_some(options.wait * 1000),
        response_topic: options.response_topic,
        user_properties: properties
            .map(|(name, value)| RequestProperty { name, value })
            .collect(),
        ..Publish::default()
    };
    let api = ApiClient::new(&options.api)?.with_wait(Duration::from_secs(options.wait.into()));
    let answer = api.ask(PUBLISH.request().body(&body))?;
    if options.api.json {
        print(&format!("{}\n", answer.json))?;
    }
    let published = answer.parse()?;
    match published.reply.flatten() {
        Some(_) if options.api.json => Ok(()),
        Some(reply) => print_line(payload_bytes(reply.content)?),
        None if published.matched <= published.dropped => {
            let reason = published.reason.as_deref();
            Err(Error::new(
                reason.unwrap_or("no subscriber got the message"),
            ))
        }
        None if options.wait == 0 => Ok(()),
        None => Err(format_err!("no reply within {} s", options.wait)),
    }
}

fn payload_bytes(content: Payload) -> Result<Vec<u8>> {
    match content.payload_base64 {
        Some(text) => BASE64_STANDARD.decode(text).map_err(Error::new),
        None => Ok(content.payload.unwrap_or_default().into_bytes()),
    }
}
