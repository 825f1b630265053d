//! Join tokens in the metadata log.
//!
//! The log contains hashes of tokens with their expiry. A token with an expiry admits a fixed
//! number of nodes and has one hash for each of them, called a *seat*. The log entry that admits a
//! node also revokes one seat:
//!
//! ```text
//!  dunlin cluster token --nodes 2     AddToken seat 1 · AddToken seat 0
//!  a node joins                       Join with seat 1 · RevokeToken seat 1 · AddToken mark
//!  a second node joins                Join with seat 0 · RevokeToken seat 0 · AddToken mark
//!  a third node is refused            no seat is left, and the mark shows that the token was used
//! ```

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dunlin_meta::{ClusterState, Command, NodeId, Refusal, TokenHash, UnixTime};
use dunlin_peer::{JoinToken, MAX_CLOCK_SKEW};
use sha2::{Digest, Sha256};

use crate::joining::error::TokenError;
use crate::metadata::handle::{MetadataHandle, ProposeError};

/// Time from the creation of a join token to its expiry.
pub const TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of nodes that a join token with an expiry admits.
pub const MAX_TOKEN_NODES: u16 = 100;

/// Expiry of permanent join tokens, which are derived from `cluster.secret`.
pub(crate) const NO_EXPIRY: UnixTime = UnixTime(u64::MAX);
/// Value for the `now` field of [`Command::AddToken`] that leaves other tokens alone. The command deletes all tokens
/// that have expired at `now`, and none has at time 0.
const TIME_BEFORE_ALL_EXPIRIES: UnixTime = UnixTime(0);

/// Adds a join token to the metadata log that admits this number of nodes during
/// [`TOKEN_LIFETIME`].
pub(crate) async fn add_token(
    metadata: &MetadataHandle,
    token: &JoinToken,
    nodes: u16,
    now: UnixTime,
) -> Result<(), ProposeError> {
    let token = TokenHash(token.hash());
    let expires = UnixTime(now.0 + TOKEN_LIFETIME.as_secs());
    match add_token_hash_per_allowed_node(metadata, token, nodes, TIME_BEFORE_ALL_EXPIRIES, expires)
        .await
    {
        // The log is full of tokens. Old ones can pile up, because a process only revokes a token after it has seen it
        // for a whole day. So retry with the real time, which makes the command delete the expired tokens.
        Err(ProposeError::Refused(Refusal::LimitReached)) => {
            add_token_hash_per_allowed_node(metadata, token, nodes, now, expires).await
        }
        result => result,
    }
}

/// Adds one hash (seat) to the metadata log for each node that a join token admits, and deletes the tokens that have
/// expired at `now`.
async fn add_token_hash_per_allowed_node(
    metadata: &MetadataHandle,
    token: TokenHash,
    nodes: u16,
    now: UnixTime,
    expires: UnixTime,
) -> Result<(), ProposeError> {
    let add = |number| Command::AddToken {
        token: hash_for_nth_token_use(token, number),
        now,
        expires,
    };
    for number in (1..nodes).rev() {
        // The log gets one hash for each node that the token admits. Errors are ignored here: if the log has no space
        // for this hash, the awaited proposal after the loop fails too and returns the error.
        metadata.propose_detached(add(number));
    }
    metadata.propose(add(0)).await
}

/// Returns the command that adds a join token without expiry to the metadata log.
pub(crate) fn add_permanent_token(token: &JoinToken) -> Command {
    Command::AddToken {
        token: TokenHash(token.hash()),
        now: TIME_BEFORE_ALL_EXPIRIES,
        expires: NO_EXPIRY,
    }
}

/// Returns the join tokens in the metadata log that do not expire. Each of them admits any number
/// of nodes.
pub(crate) fn permanent_tokens(state: &ClusterState) -> Vec<TokenHash> {
    let persistent = state.tokens().filter(|(_, expires)| *expires == NO_EXPIRY);
    persistent.map(|(token, _)| token).collect()
}

/// Valid join token, as found in the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenMatch {
    /// Token without expiry that admits any number of nodes.
    Permanent,
    /// Token for a fixed number of nodes. The log has one hash (a seat) for each node that may still join. Contains the
    /// hash that the next joining node uses up.
    Seat(TokenHash),
}

/// Looks up a join token in the metadata log.
///
/// # Errors
/// Returns an error if the token admits no node.
pub(crate) fn look_up(
    state: &ClusterState,
    token: TokenHash,
    now: UnixTime,
) -> Result<TokenMatch, TokenError> {
    // An expiry after `latest` shows that a clock is or was wrong, so the age of such a token is unknown.
    let latest = UnixTime(now.0 + (TOKEN_LIFETIME + MAX_CLOCK_SKEW).as_secs());
    let is_valid = |hash: &TokenHash| {
        state
            .token_expiry(*hash)
            .is_some_and(|expires| now < expires && expires <= latest)
    };
    if state.token_expiry(token) == Some(NO_EXPIRY) {
        return Ok(TokenMatch::Permanent);
    }
    let mut seats = (0..MAX_TOKEN_NODES)
        .rev()
        .map(|number| hash_for_nth_token_use(token, number));
    match seats.find(is_valid) {
        Some(seat) => Ok(TokenMatch::Seat(seat)),
        None if is_valid(&used_marker_hash(token)) => Err(TokenError::Used),
        None => Err(TokenError::Invalid),
    }
}

/// Returns commands that use up a seat, which admits one node with a join token. They must be in
/// the same log entry as the command that admits the node. Otherwise, two members could admit two
/// nodes with the same seat.
pub(crate) fn consume_token_commands(
    state: &ClusterState,
    token: TokenHash,
    seat: TokenHash,
    now: UnixTime,
) -> [Command; 2] {
    let mark = Command::AddToken {
        token: used_marker_hash(token),
        now: TIME_BEFORE_ALL_EXPIRIES,
        expires: state.token_expiry(seat).unwrap_or(now),
    };
    [Command::RevokeToken { token: seat }, mark]
}

pub(crate) fn unix_time(time: SystemTime) -> UnixTime {
    let since = time.duration_since(UNIX_EPOCH);
    UnixTime(since.unwrap_or_default().as_secs())
}

/// Derives the ID of a joining node from its token and temporary ID. The result is the same at each
/// attempt and on each member, so a node that missed the response is recognised.
pub(crate) fn derive_node_id(token: TokenHash, applicant: NodeId) -> NodeId {
    let TokenHash(digest) = derive_hash("dunlin node", token, applicant.0.get());
    let first = digest.iter().take(8);
    let id = first.fold(0, |number, byte| number << 8 | u64::from(*byte));
    NodeId(std::num::NonZeroU64::new(id).unwrap_or(std::num::NonZeroU64::MIN))
}

/// Returns the hash that stands in the metadata log for use `number` of a join token. Each such hash (a seat) admits
/// one node. Use 0 has the hash of the token itself.
fn hash_for_nth_token_use(token: TokenHash, number: u16) -> TokenHash {
    match number {
        0 => token,
        _ => derive_hash("dunlin seat", token, number.into()),
    }
}

/// Returns the hash that is added to the metadata log to mark a join token as used, until the token
/// would have expired.
fn used_marker_hash(token: TokenHash) -> TokenHash {
    derive_hash("dunlin used", token, 0)
}

fn derive_hash(purpose: &str, token: TokenHash, number: u64) -> TokenHash {
    let mut hash = Sha256::new();
    hash.update(purpose);
    hash.update(token.0);
    hash.update(number.to_be_bytes());
    TokenHash(hash.finalize().into())
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use dunlin_meta::{ClusterIdentity, Epoch, NodeInfo, Proposal, Versions};

    use super::*;
    use crate::metadata::handle::MetadataEvent;

    const TOKEN: TokenHash = TokenHash([1; 32]);
    const NOW: UnixTime = UnixTime(1_000);

    fn id(number: u64) -> NodeId {
        NodeId(NonZeroU64::new(number).expect("not 0"))
    }

    fn node(number: u64) -> NodeInfo {
        NodeInfo {
            id: id(number),
            name: format!("dunlin-{number}"),
            addresses: Vec::new(),
            zone: String::new(),
            versions: Versions::SUPPORTED,
        }
    }

    /// State of a cluster with one node, and the index of the last log entry.
    struct Log(ClusterState, u64);

    impl Log {
        /// Creates a cluster with a join token for this number of nodes.
        fn with_token(nodes: u16) -> Self {
            let mut log = Log(ClusterState::default(), 2);
            let cluster = ClusterIdentity {
                id: 1,
                client_id_key: [0; 16],
            };
            let first_node = node(1);
            let found = Proposal::Bootstrap {
                cluster,
                first_node,
            };
            log.0.apply(1, found).expect("the first entry");
            let up = Proposal::Up {
                node: node(1),
                previous_epoch: Epoch(0),
                process: 1,
            };
            log.0.apply(2, up).expect("a member");
            let add = |number| Command::AddToken {
                token: hash_for_nth_token_use(TOKEN, number),
                now: NOW,
                expires: UnixTime(2_000),
            };
            log.write((0..nodes).map(add).collect());
            log
        }

        fn write(&mut self, commands: Vec<Command>) -> Vec<(usize, Refusal)> {
            self.1 += 1;
            let batch = Proposal::Batch {
                node: id(1),
                epoch: Epoch(2),
                sequence: self.1 - 2,
                commands,
            };
            self.0.apply(self.1, batch).expect("it is next").refused
        }
    }

    fn join(state: &ClusterState, number: u64) -> Vec<Command> {
        let Ok(TokenMatch::Seat(seat)) = look_up(state, TOKEN, NOW) else {
            panic!("no seat is left for node {number}");
        };
        let (node, token, now) = (node(number), seat, NOW);
        let join = Command::Join { node, token, now };
        [join]
            .into_iter()
            .chain(consume_token_commands(state, TOKEN, seat, NOW))
            .collect()
    }

    #[test]
    fn a_token_admits_a_fixed_number_of_nodes() {
        for nodes in [1, 3, MAX_TOKEN_NODES] {
            let mut log = Log::with_token(nodes);
            for number in 0..nodes {
                let join = join(&log.0, 2 + u64::from(number));
                assert_eq!(log.write(join), []);
            }
            assert_eq!(log.0.members().count(), 1 + usize::from(nodes));
            assert_eq!(look_up(&log.0, TOKEN, NOW), Err(TokenError::Used));
            // The hash that marks the token as used expires together with the token, which is
            // unknown from then on.
            let expired = look_up(&log.0, TOKEN, UnixTime(2_000));
            assert_eq!(expired, Err(TokenError::Invalid));
        }
    }

    #[test]
    fn a_seat_used_on_two_members_admits_one_node() {
        let mut log = Log::with_token(1);
        // Two members each admit a node with the last seat before they have applied the other
        // member's log entry.
        let (one, other) = (join(&log.0, 2), join(&log.0, 3));
        assert_eq!(log.write(one), []);
        assert_eq!(log.write(other), [(0, Refusal::InvalidToken)]);
        assert!(log.0.member(id(3)).is_err());
        assert_eq!(look_up(&log.0, TOKEN, NOW), Err(TokenError::Used));
    }

    #[test]
    fn a_clock_that_is_behind_revives_no_token() {
        let mut log = Log::with_token(0);
        log.write(vec![Command::AddToken {
            token: TOKEN,
            now: NOW,
            expires: UnixTime(30 * TOKEN_LIFETIME.as_secs()),
        }]);
        assert_eq!(look_up(&log.0, TOKEN, NOW), Err(TokenError::Invalid));
    }

    #[tokio::test]
    async fn a_new_token_deletes_others_only_if_the_log_is_full() {
        for (seats, is_kept) in [(1, true), (1_000, false)] {
            let (sender, events) = std::sync::mpsc::channel();
            let applying = std::thread::spawn(move || {
                let mut log = Log::with_token(seats);
                while let Ok(MetadataEvent::Request(commands, reply)) = events.recv() {
                    let refused = log.write(commands).pop();
                    let result = refused.map_or(Ok(()), |(_, refusal)| Err(refusal));
                    reply.send(result).expect("the caller waits");
                }
                look_up(&log.0, TOKEN, NOW).is_ok()
            });
            let metadata = MetadataHandle::new(sender);
            let token = JoinToken::new(dunlin_peer::ClusterId(1), [0; 32]).expect("a token");
            add_token(&metadata, &token, 1, UnixTime(1 << 31))
                .await
                .expect("there is room");
            drop(metadata);
            assert_eq!(applying.join().expect("no panic"), is_kept);
        }
    }

    #[test]
    fn a_permanent_token_is_not_used_up() {
        let mut log = Log::with_token(0);
        log.write(vec![Command::AddToken {
            token: TOKEN,
            now: NOW,
            expires: NO_EXPIRY,
        }]);
        assert_eq!(look_up(&log.0, TOKEN, NOW), Ok(TokenMatch::Permanent));
    }

    /// Members of different versions must derive the same hashes from a join token.
    #[test]
    fn derived_hashes_match_version_1() {
        let hex = |hash: &[u8]| -> String { hash.iter().map(|it| format!("{it:02x}")).collect() };
        assert_eq!(hex(&hash_for_nth_token_use(TOKEN, 0).0), "01".repeat(32));
        assert_eq!(
            hex(&hash_for_nth_token_use(TOKEN, 1).0[..8]),
            "d04346d556be1a10"
        );
        assert_eq!(hex(&used_marker_hash(TOKEN).0[..8]), "ad1318c1fd6fe89b");
        assert_eq!(derive_node_id(TOKEN, id(7)).to_string(), "22cfac2f1271db54");
    }
}
