//! Loads the identity of a member, and replaces its damaged parts.

use std::io;
use std::path::Path;
use std::time::SystemTime;

use dunlin_log::ProtectedFile;
use dunlin_meta::NodeInfo;
use dunlin_meta::wire::Reader;
use dunlin_peer::{Authority, ClusterId, Identity, derive_authority};

use crate::joining::first_token::FirstToken;
use crate::joining::join::MEMBERS_FILE;
use crate::metadata::error::REJOIN_ADVICE;
use crate::metadata::roster::Roster;

/// Data in a node's directory about the cluster that the node belongs to.
pub(crate) struct Membership {
    pub identity: Identity,
    pub authority: Option<Authority>,
    pub first_token: Option<FirstToken>,
    /// Members of the cluster at the time when this node joined. Only a node without a log and a roster needs them.
    pub members: io::Result<Vec<NodeInfo>>,
}

impl Membership {
    /// Reads the directory. `secret` is the value of `cluster.secret`.
    pub fn load(
        directory: &Path,
        roster: Option<&Roster>,
        secret: Option<&[u8]>,
    ) -> io::Result<Self> {
        let authority = Authority::load(directory).unwrap_or_else(|error| {
            tracing::warn!(
                %error,
                "cannot read the private key of the certificate authority, trying to restore it: from cluster.secret \
                 if the authority is derived from that secret, otherwise from another voter"
            );
            None
        });
        let identity = match Identity::load(directory) {
            Ok(Some(identity)) => identity,
            unusable => {
                let missing = || format!("{}/node.pem is missing", directory.display());
                let cause = unusable
                    .err()
                    .map_or_else(missing, |error| error.to_string());
                let identity = reissue_identity(directory, roster, secret)?;
                identity.ok_or_else(|| io::Error::other(format!("{cause}: {REJOIN_ADVICE}")))?
            }
        };
        let first_token = FirstToken::load(directory).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the join token that `dunlin cluster init` printed, so new nodes may be unable to join with it: create another one with `dunlin cluster token`");
            None
        });
        let members = load_members(directory).map_err(|error| {
            let directory = directory.display();
            io::Error::other(format!(
                "{directory}/members is damaged ({error}): {REJOIN_ADVICE}"
            ))
        });
        Ok(Membership {
            identity,
            authority,
            first_token,
            members,
        })
    }
}

fn load_members(directory: &Path) -> io::Result<Vec<NodeInfo>> {
    match ProtectedFile::at(directory.join(MEMBERS_FILE)).read_bytes()? {
        Some(bytes) => Reader(&bytes).read().map_err(io::Error::other),
        None => Ok(Vec::new()),
    }
}

/// Creates a new certificate for a node that knows its ID and has the key of the authority. Other nodes cannot do
/// this, because a node without a key has no proof of its ID.
fn reissue_identity(
    directory: &Path,
    roster: Option<&Roster>,
    secret: Option<&[u8]>,
) -> io::Result<Option<Identity>> {
    let Some(roster) = roster else {
        return Ok(None);
    };
    let authority = match (Authority::load(directory), secret) {
        (Ok(Some(authority)), _) => authority,
        (_, Some(secret)) => derive_authority(secret)?.0,
        (_, None) => return Ok(None),
    };
    let authority = authority.with_cluster(ClusterId(roster.cluster));
    Identity::generate(&authority, roster.me, SystemTime::now()).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    #[test]
    fn a_lost_certificate_is_issued_again_or_the_error_says_what_to_do() {
        let directory = tempfile::tempdir().expect("a directory");
        let roster = Roster {
            cluster: 7,
            me: id(2),
            index: 1,
            members: Vec::new(),
        };
        let load = |secret| Membership::load(directory.path(), Some(&roster), secret);
        let error = load(None).err().expect("no key for a new certificate");
        let error = error.to_string();
        assert!(error.contains("node.pem is missing"), "{error}");
        assert!(error.ends_with(REJOIN_ADVICE), "{error}");
        let membership = load(Some(&[7; 32])).expect("the secret gives the key");
        assert_eq!(membership.identity.node(), id(2));
    }
}
