//! How a client has logged in, which decides whether later changes of users concern it.

use std::hash::{BuildHasher, Hash};
use std::num::NonZeroU32;

use foldhash::quality::FixedState;

/// How a client was authenticated. Stored with the client's session, so that the session can be ended when its user is
/// deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Login {
    /// The session was stored by an older release, which didn't record how the client was authenticated.
    #[default]
    Unknown,
    /// No credentials were verified. The client may still have sent a user name.
    Anonymous,
    /// The user name comes from the client certificate.
    Certificate,
    /// A plugin or admin token has accepted the user name and password of the CONNECT.
    ExternalPassword,
    /// A plugin or admin token has accepted credentials other than a user name with its password, such as a token, and
    /// has chosen the user name.
    ExternalToken,
    /// A password file has accepted the client.
    PasswordFile(UserGeneration),
    /// The client has sent the password of a user that is managed through the admin API.
    Managed(UserGeneration),
}

/// Number that distinguishes a user from deleted users of the same name. Later users have greater numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserGeneration(u32);

/// Checksum of a user's password hash, by which a connection notices a new password. Only that of a managed user is stored
/// with sessions and sent to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PasswordVersion(pub NonZeroU32);

/// Validity of an earlier login under the current users, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoginStatus {
    /// The client may stay connected.
    Valid,
    /// A new login of the client would be refused now, for example after a configuration change. Unlike with `Deleted`,
    /// the same user may become valid again.
    Refused,
    /// The user was deleted. If a user with the same name is created later, it counts as a different user.
    Deleted,
}

/// Number of low bits of an encoded [`Login`] that contain its variant.
const VARIANT_BITS: u32 = 3;
/// Maximum value of a [`UserGeneration`]. Limits an encoded [`Login`] to the 28 bits that a session reserves for it.
const MAX_GENERATION: u32 = (1 << 25) - 1;

impl UserGeneration {
    /// Creates a user generation, a counter that increases when a user name is deleted, to tell a recreated user from
    /// the earlier one. Numbers above the maximum of about 33 million are reduced to the maximum.
    pub fn new(number: u64) -> Self {
        Self(number.min(MAX_GENERATION.into()) as u32)
    }

    pub(crate) fn next(self) -> Self {
        Self::new(u64::from(self.0) + 1)
    }

    pub(crate) fn get(self) -> u32 {
        self.0
    }
}

impl PasswordVersion {
    /// Returns the version of a managed user's password hash. It is the same on all nodes and in all releases (FNV-1a).
    pub fn of_hash(text: &str) -> Self {
        let step = |sum: u32, byte: u8| (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let checksum = text.bytes().fold(0x811c_9dc5, step);
        Self(NonZeroU32::new(checksum).unwrap_or(NonZeroU32::MIN))
    }

    /// Returns the version of a password in a file, which is only comparable within one process.
    pub(crate) fn of(password_hash: impl Hash) -> Self {
        let checksum = FixedState::default().hash_one(password_hash) as u32;
        Self(NonZeroU32::new(checksum).unwrap_or(NonZeroU32::MIN))
    }
}

impl Login {
    /// Encodes the login in 28 bits, for sessions, the store and other nodes.
    pub fn encode(self) -> u32 {
        match self {
            Login::Unknown => 0,
            Login::Anonymous => 1,
            Login::Certificate => 2,
            Login::ExternalPassword => 3,
            Login::ExternalToken => 4,
            Login::PasswordFile(generation) => 5 | generation.0 << VARIANT_BITS,
            Login::Managed(generation) => 6 | generation.0 << VARIANT_BITS,
        }
    }

    /// Decodes the result of [`Login::encode`].
    pub fn decode(bits: u32) -> Self {
        let generation = UserGeneration::new((bits >> VARIANT_BITS).into());
        match bits & ((1 << VARIANT_BITS) - 1) {
            1 => Login::Anonymous,
            2 => Login::Certificate,
            3 => Login::ExternalPassword,
            4 => Login::ExternalToken,
            5 => Login::PasswordFile(generation),
            6 => Login::Managed(generation),
            _ => Login::Unknown,
        }
    }

    /// Returns whether the client is known to have proved its identity, so that its user name is more than a claim.
    pub fn is_verified(self) -> bool {
        !matches!(self, Login::Unknown | Login::Anonymous)
    }

    /// Returns whether this login has a higher [`UserGeneration`] than an `earlier` login with the same user name and
    /// source. The user was then deleted and created again between the two logins.
    pub fn supersedes(self, earlier: Login) -> bool {
        match (self, earlier) {
            (Login::PasswordFile(new), Login::PasswordFile(old))
            | (Login::Managed(new), Login::Managed(old)) => new > old,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_managed_password_is_fixed() {
        assert_eq!(PasswordVersion::of_hash("foobar").0.get(), 0xbf9c_f968);
    }

    #[test]
    fn logins_have_a_fixed_encoding() {
        for (login, bits) in [
            (Login::Unknown, 0),
            (Login::Anonymous, 1),
            (Login::Certificate, 2),
            (Login::ExternalPassword, 3),
            (Login::ExternalToken, 4),
            (Login::PasswordFile(UserGeneration::new(2)), 0x15),
            (Login::Managed(UserGeneration::new(u64::MAX)), 0x0fff_fffe),
        ] {
            assert_eq!((login.encode(), Login::decode(bits)), (bits, login));
        }
    }
}
