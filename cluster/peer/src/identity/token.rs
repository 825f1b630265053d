//! Join tokens, which operators copy from a member to a new node.
//!
//! ```text
//! dunlin1- base64url( cluster ID 16 | SHA-256 of the CA certificate 32 | secret 16 | checksum 4 )
//! ```
//!
//! The checksum is the start of a SHA-256 over everything before it. It distinguishes a mistyped token from one that
//! the cluster doesn't accept.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

use crate::ClusterId;

const PREFIX: &str = "dunlin1-";
const TOKEN_BYTES: usize = 16 + 32 + 16 + CHECKSUM_BYTES;
const CHECKSUM_BYTES: usize = 4;
/// Number of characters in a join token. Base64 encodes three bytes as four characters.
const TOKEN_CHARACTERS: usize = PREFIX.len() + (TOKEN_BYTES * 4).div_ceil(3);

/// Join token, with which one or more nodes can join a cluster. [`Display`](fmt::Display) prints the secret, `Debug`
/// doesn't.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// ID of the cluster that the token is for.
    pub cluster: ClusterId,
    /// SHA-256 of the cluster's CA certificate, with which a new node verifies that it talks to the right cluster.
    pub authority_fingerprint: [u8; 32],
    secret: [u8; 16],
}

impl JoinToken {
    /// Generates a token for the cluster whose CA certificate has the given SHA-256 fingerprint.
    pub fn new(cluster: ClusterId, authority: [u8; 32]) -> std::io::Result<Self> {
        let mut secret = [0; 16];
        getrandom::fill(&mut secret).map_err(std::io::Error::other)?;
        Ok(Self::from_parts(cluster, authority, secret))
    }

    pub(crate) fn from_parts(cluster: ClusterId, authority: [u8; 32], secret: [u8; 16]) -> Self {
        Self {
            cluster,
            authority_fingerprint: authority,
            secret,
        }
    }

    /// SHA-256 of the token's secret. The cluster stores only hashes, not the token.
    pub fn hash(&self) -> [u8; 32] {
        token_hash(&self.secret)
    }

    pub(crate) fn secret(&self) -> &[u8; 16] {
        &self.secret
    }
}

pub(crate) fn token_hash(secret: &[u8; 16]) -> [u8; 32] {
    sha256(secret)
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut text = PREFIX.as_bytes().to_vec();
    text.extend_from_slice(bytes);
    let [a, b, c, d, ..] = sha256(&text);
    [a, b, c, d]
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Vec::with_capacity(TOKEN_BYTES);
        bytes.extend_from_slice(&self.cluster.0.to_be_bytes());
        bytes.extend_from_slice(&self.authority_fingerprint);
        bytes.extend_from_slice(&self.secret);
        let check = checksum(&bytes);
        bytes.extend_from_slice(&check);
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token for cluster {}", self.cluster)
    }
}

/// Reason why a text is not a valid join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text doesn't start like a join token.
    #[error("not a join token: join tokens start with {PREFIX}")]
    NotAToken,
    /// The token has another format than this version supports, probably a newer one.
    #[error(
        "the join token was created by a newer version of Dunlin: install that version on this node"
    )]
    TooNew,
    /// The end of the token is missing.
    #[error("the join token is incomplete: it has {characters} of {TOKEN_CHARACTERS} characters")]
    Truncated {
        /// Number of characters in the incomplete token.
        characters: usize,
    },
    /// The checksum doesn't match, or there are invalid or additional characters.
    #[error("the join token has a typo: copy it again")]
    Mistyped,
}

impl FromStr for JoinToken {
    type Err = TokenError;

    /// Parses a join token. Surrounding white space is ignored.
    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        let Some(encoded) = text.strip_prefix(PREFIX) else {
            let version = text
                .strip_prefix("dunlin")
                .and_then(|t| t.split('-').next());
            return Err(match version.map(str::parse::<u32>) {
                Some(Ok(_)) => TokenError::TooNew,
                _ => TokenError::NotAToken,
            });
        };
        if text.len() < TOKEN_CHARACTERS {
            return Err(TokenError::Truncated {
                characters: text.len(),
            });
        }
        let bytes = URL_SAFE_NO_PAD
            .decode(encoded)
            .map_err(|_| TokenError::Mistyped)?;
        let bytes: &[u8; TOKEN_BYTES] = bytes
            .as_slice()
            .try_into()
            .map_err(|_| TokenError::Mistyped)?;
        let (content, given) = bytes.split_at(TOKEN_BYTES - CHECKSUM_BYTES);
        if checksum(content) != given {
            return Err(TokenError::Mistyped);
        }
        let mut cluster = [0; 16];
        let mut authority = [0; 32];
        let mut secret = [0; 16];
        cluster.copy_from_slice(&content[..16]);
        authority.copy_from_slice(&content[16..48]);
        secret.copy_from_slice(&content[48..]);
        let cluster = ClusterId(u128::from_be_bytes(cluster));
        Ok(Self::from_parts(cluster, authority, secret))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken {
            cluster: ClusterId(0x0102),
            authority_fingerprint: [7; 32],
            secret: [9; 16],
        }
    }

    #[test]
    fn format_version_1_is_unchanged() {
        let text = token().to_string();
        assert_eq!(
            text,
            "dunlin1-AAAAAAAAAAAAAAAAAAABAgcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHCQkJCQkJCQkJCQkJCQkJCXYMvio"
        );
        assert_eq!(text.len(), TOKEN_CHARACTERS);
        assert_eq!(format!(" {text}\n").parse(), Ok(token()));
    }

    #[test]
    fn invalid_tokens_are_explained() {
        let text = token().to_string();
        let error = |text: &str| text.parse::<JoinToken>().expect_err(text);
        for length in PREFIX.len()..text.len() {
            let characters = length;
            assert_eq!(error(&text[..length]), TokenError::Truncated { characters });
        }
        assert_eq!(error(&text.replacen('B', "C", 1)), TokenError::Mistyped);
        assert_eq!(error(&format!("{text}A")), TokenError::Mistyped);
        assert_eq!(error(&text.replacen('1', "2", 1)), TokenError::TooNew);
        assert_eq!(error("hunter2"), TokenError::NotAToken);
        assert_eq!(error(""), TokenError::NotAToken);
    }

    #[test]
    fn debug_output_hides_the_secret() {
        assert_eq!(
            format!("{:?}", token()),
            "Token for cluster 00000000000000000000000000000102"
        );
    }
}
