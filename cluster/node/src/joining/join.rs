//! Bootstrap of a cluster, and joining of an existing one.

use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::SystemTime;

use dunlin_log::{ProtectedFile, create_private_directory};
use dunlin_meta::{NodeId, NodeInfo};
use dunlin_peer::{Authority, ClusterClock, ClusterId, Identity, JoinToken, write_private};

use crate::frames::encode;
use crate::joining::first_token::FirstToken;
use crate::metadata::roster::ROSTER_FILE;
use crate::settings::Settings;

/// File with the cluster's members at the time when the node joined. Used until the node has
/// received the metadata log.
pub(crate) const MEMBERS_FILE: &str = "members";
/// File with the port of a node that couldn't use the default port when it joined.
pub const PORT_FILE: &str = "port";
/// File with the temporary ID of a joining node, until it is a member.
const TEMPORARY_ID_FILE: &str = "applicant";

/// Stores the list of the cluster's members for a node that starts without a metadata log.
pub(crate) fn save_members(directory: &Path, members: &Vec<NodeInfo>) -> io::Result<()> {
    ProtectedFile::at(directory.join(MEMBERS_FILE)).write_bytes(&encode(members))
}

/// Returns whether the node in this directory belongs to a cluster, even if its identity is damaged.
pub fn is_member(directory: &Path) -> io::Result<bool> {
    for name in Identity::FILES.into_iter().chain([ROSTER_FILE]) {
        let path = directory.join(name);
        let named = |error| io::Error::other(format!("cannot read {}: {error}", path.display()));
        if path.try_exists().map_err(named)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates a cluster with its certificate authority and first node in an empty directory. Returns a
/// join token that admits `nodes` other nodes. The token expires
/// [`TOKEN_LIFETIME`](crate::TOKEN_LIFETIME) after the first start.
///
/// # Errors
/// Returns an error if the directory already belongs to a cluster or cannot be written.
pub fn bootstrap(directory: &Path, nodes: u16) -> io::Result<JoinToken> {
    if is_member(directory)? {
        let message = format!(
            "{}: this node already belongs to a cluster",
            directory.display()
        );
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
    }
    create_private_directory(directory)?;
    let id = u128::from(random_u64()?) << 64 | u128::from(random_u64()?);
    // If the clock has not been set yet, a plausible date is used. Node certificates are renewed once the clock is
    // correct, but the certificate authority is not.
    let now = SystemTime::now().max(ClusterClock::earliest_plausible_time());
    let authority = Authority::generate(ClusterId(id), now)?;
    let token = JoinToken::new(authority.cluster(), authority.fingerprint())?;
    let first = FirstToken { token, nodes };
    first.save(directory)?;
    bootstrap_with(directory, &authority)?;
    Ok(first.token)
}

/// Creates the first node of a cluster with this certificate authority, in an empty directory.
pub(crate) fn bootstrap_with(directory: &Path, authority: &Authority) -> io::Result<()> {
    create_private_directory(directory)?;
    let identity = Identity::generate(authority, new_node_id()?, SystemTime::now())?;
    authority.save(directory)?;
    // The identity must be saved last, because its file marks the directory as complete.
    identity.save(directory)
}

/// Joins an existing cluster with a token. The directory must be empty. Tries the seeds
/// (`host:port`) one after another.
///
/// # Errors
/// Returns the error of each seed.
pub async fn join(settings: &Settings, seeds: &[String], token: &JoinToken) -> io::Result<()> {
    let directory = &settings.directory;
    let node = settings.node_info(temporary_id(directory)?);
    let mut errors = Vec::new();
    for seed in dunlin_peer::order_for_connecting(seeds) {
        match request_join(directory, seed, token, &node).await {
            Ok(()) => return Ok(()),
            Err(error) => errors.push(error.to_string()),
        }
    }
    Err(io::Error::other(errors.join("; ")))
}

/// Returns the temporary ID with which the node in this directory requests admission to a cluster.
/// The ID stays the same after a crash, so members recognise a node that missed their response. The
/// ID must be kept secret.
fn temporary_id(directory: &Path) -> io::Result<NodeId> {
    let known = match std::fs::read(directory.join(TEMPORARY_ID_FILE)) {
        Ok(bytes) => u64::from_str_radix(String::from_utf8_lossy(&bytes).trim(), 16).ok(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    if let Some(id) = known.and_then(NonZeroU64::new) {
        return Ok(NodeId(id));
    }
    let id = new_node_id()?;
    create_private_directory(directory)?;
    write_private(directory, TEMPORARY_ID_FILE, &id.to_string())?;
    Ok(id)
}

/// Requests admission to the cluster from one seed node, and stores the received certificate, which
/// contains the assigned node ID.
pub(crate) async fn request_join(
    directory: &Path,
    seed: &str,
    token: &JoinToken,
    node: &NodeInfo,
) -> io::Result<()> {
    let joined = dunlin_peer::join(seed, token, encode(node)).await;
    let (identity, members) = joined.map_err(io::Error::other)?;
    create_private_directory(directory)?;
    ProtectedFile::at(directory.join(MEMBERS_FILE)).write_bytes(&members)?;
    // The identity must be saved after the list of members, because its file marks the directory as
    // complete.
    identity.save(directory)?;
    dunlin_log::ignore_not_found(std::fs::remove_file(directory.join(TEMPORARY_ID_FILE)))
}

pub(crate) fn new_node_id() -> io::Result<NodeId> {
    let id = NonZeroU64::new(random_u64()?).unwrap_or(NonZeroU64::MIN);
    Ok(NodeId(id))
}

fn random_u64() -> io::Result<u64> {
    getrandom::u64().map_err(io::Error::other)
}
