//! Join tokens and certificate authorities, created for an operator.

use std::time::Duration;

use dunlin_meta::{Command, TokenHash};
use dunlin_peer::JoinToken;

use crate::joining::authority::{AuthorityError, NodeCredentials};
use crate::joining::tokens::{add_permanent_token, add_token, permanent_tokens, unix_time};
use crate::metadata::handle::{MetadataEvent, MetadataHandle, ProposeError};

/// Creates a join token that admits `nodes` nodes.
pub(crate) async fn create_token(
    credentials: &NodeCredentials,
    metadata: &MetadataHandle,
    nodes: u16,
) -> Result<JoinToken, AuthorityError> {
    let authority = credentials.authority().ok_or(AuthorityError::NoKey)?;
    let token = JoinToken::new(authority.cluster(), authority.fingerprint())?;
    activate_token(credentials, metadata, &token, nodes).await?;
    Ok(token)
}

/// Begins the lifetime of a join token that admits `nodes` nodes.
pub(crate) async fn activate_token(
    credentials: &NodeCredentials,
    metadata: &MetadataHandle,
    token: &JoinToken,
    nodes: u16,
) -> Result<(), ProposeError> {
    let now = unix_time(credentials.majority_clock_time());
    credentials.created_tokens.add(TokenHash(token.hash()), now);
    add_token(metadata, token, nodes, now).await
}

/// Replaces the cluster's certificate authority. Both authorities are trusted for `overlap`.
pub(crate) async fn replace_authority(
    credentials: &NodeCredentials,
    metadata: &MetadataHandle,
    overlap: Duration,
) -> Result<(), AuthorityError> {
    let view = metadata.view().await.ok_or(ProposeError::Stopping)?;
    let permanent = permanent_tokens(&view.state);
    let token = credentials.replace_authority(overlap, &permanent)?;
    metadata.send(MetadataEvent::AuthorityReplaced);
    if let Some(token) = token {
        metadata.propose(add_permanent_token(&token)).await?;
        let next = TokenHash(token.hash());
        for token in permanent.into_iter().filter(|token| *token != next) {
            metadata.propose(Command::RevokeToken { token }).await?;
        }
    }
    Ok(())
}
