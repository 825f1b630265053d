//! Joins the configured cluster.

use std::time::{Duration, Instant};

use dunlin_config::schema::text_file::read_secret_file;
use dunlin_config::schema::tree::Origin;
use dunlin_config::{ClusterConfig, Config, LoadedConfig};
use dunlin_node::{DataBeforeJoining, JoinToken, Settings};
use tokio::time::sleep;

use crate::error::ClusterError;

/// Interval at which a node that cannot join a cluster logs the same error again.
const REPEAT_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Joins a cluster, and retries until it succeeds.
///
/// # Errors
/// The token or the secret of the cluster is missing or invalid.
pub async fn join(
    loaded: &LoadedConfig,
    settings: &Settings,
    data: DataBeforeJoining,
) -> Result<(), ClusterError> {
    let config = &loaded.config;
    let seeds = &config.cluster.join;
    if let Some(secret) = &settings.secret {
        let joined = dunlin_node::join_or_bootstrap(settings, seeds, secret, data).await;
        return joined.map_err(ClusterError::JoinWithSecret);
    }
    let mut token = read_configured_token(config)?;
    if let Some(Origin::Argument(_)) = loaded.origins.get("cluster.token") {
        tracing::warn!(
            "other users of this machine can see the value of --token while the broker starts; use --token-file \
             or the variable DUNLIN__CLUSTER__TOKEN"
        );
    }
    tracing::info!(?seeds, "joining a cluster");
    let mut logged = None::<(String, Instant)>;
    // Retry, because the nodes in `cluster.join` may still be starting, or may not know the token yet.
    while let Err(error) = dunlin_node::join(settings, seeds, &token).await {
        let error = error.to_string();
        let is_known =
            |(known, at): &(String, Instant)| *known == error && at.elapsed() < REPEAT_LOG_INTERVAL;
        if !logged.as_ref().is_some_and(is_known) {
            tracing::warn!(error, "cannot join the cluster, retrying");
            logged = Some((error, Instant::now()));
        }
        sleep(Duration::from_secs(2)).await;
        // The operator may have replaced a join token that was used or has expired, so read it again.
        if let Ok(newer) = read_configured_token(config) {
            token = newer;
        }
    }
    Ok(())
}

/// Returns the secret that all nodes of the cluster share, if one is configured.
pub fn secret(config: &Config) -> Option<Vec<u8>> {
    let secret = config.cluster.secret.as_ref();
    secret.map(|secret| secret.reveal().trim().into())
}

/// Reads the join token from the configuration or its token file.
fn read_configured_token(config: &Config) -> Result<JoinToken, ClusterError> {
    let ClusterConfig {
        token, token_file, ..
    } = &config.cluster;
    let (key, text) = match (token, token_file) {
        (Some(token), _) => ("cluster.token", token.reveal().to_owned()),
        (None, Some(file)) => {
            let text = read_secret_file(file).map_err(ClusterError::TokenFile)?;
            ("cluster.token_file", text)
        }
        (None, None) => return Err(ClusterError::NoToken),
    };
    text.parse()
        .map_err(|error| ClusterError::Token(key, error))
}
