//! `dunlin sub`, and its search for the stream that `--since` replays.

use std::net::IpAddr;

use dunlin_api::feeds::STREAMS;
use dunlin_api::operations::{LISTENERS, Listeners};
use dunlin_client::{Failure, StreamSearch};

use crate::arguments::{ApiOptions, SubOptions};
use crate::commands::api_client::ApiClient;
use crate::error::{Context, Result, bail, format_err};

const LOOKUP_FAILURE_ADVICE: &str =
    "name the stream with --stream, or the broker's HTTP API with --admin";

/// Runs `dunlin sub`.
///
/// # Errors
/// No stream is found for `--since`, or the subscription fails.
pub fn sub(options: SubOptions) -> Result<(), Failure> {
    let api = ApiOptions {
        admin: options.admin,
        admin_cafile: options.admin_cafile,
        admin_token: options.admin_token,
        config: None,
        json: false,
    };
    options
        .subscribe
        .run(|search| find_stream(&api, search).map_err(Failure::from))
}

/// Returns the stream that covers a filter. If several do, returns the one with the oldest message.
fn find_stream(options: &ApiOptions, search: StreamSearch<'_>) -> Result<String> {
    let filter = search.filter;
    let lookup = || {
        let api = ApiClient::new(options)?;
        if let (None, Some((host, port))) = (&options.admin, search.address) {
            require_same_broker(&api, host, port)?;
        }
        api.call(STREAMS.request().with("topic", filter))
    };
    let found = lookup().map_err(|why| {
        format_err!(
            "cannot look up the stream for --since: {why}\nTo continue, {LOOKUP_FAILURE_ADVICE}."
        )
    })?;
    let summaries = found.streams.into_iter().map(|stream| stream.summary);
    let best = summaries.min_by_key(|it| it.oldest_at.unwrap_or(u64::MAX));
    best.map(|stream| stream.name).with_context(|| {
        format!(
            "no stream keeps all of {filter}; declare one with `dunlin streams add NAME --topic '{filter}'`, or read a part of the topics with --stream NAME"
        )
    })
}

/// Checks that the local broker is the one to which the subscriber connects. A stream found on a different broker would
/// deliver no messages.
fn require_same_broker(api: &ApiClient, host: &str, port: u16) -> Result<()> {
    if host != "localhost" && !host.parse().is_ok_and(|it: IpAddr| it.is_loopback()) {
        bail!(
            "streams are looked up through the broker's HTTP API, and its address on the remote host {host} is \
             unknown without --admin"
        );
    }
    let Listeners { listeners, .. } = api.call(LISTENERS)?;
    let suffix = format!(":{port}");
    if !listeners.iter().any(|it| it.address.ends_with(&suffix)) {
        bail!("the local broker doesn't listen on port {port}");
    }
    Ok(())
}
