//! Authentication with the users and password hashes of a password file.

mod authenticator;
mod cache;
mod combined;
mod deletions;
mod edit;
mod emqx;
mod fields;
mod file;
mod first_logins;
mod generated;
mod hash;
mod pool;
mod users;

pub(crate) use authenticator::Hashing;
pub use authenticator::PasswordAuthenticator;
pub(crate) use combined::CombinedPasswords;
pub use edit::{PasswordFileChange, delete_user, set_password};
pub use emqx::{EmqxScheme, HashFunction, SaltPosition};
pub use fields::InvalidHash;
pub use file::PasswordFile;
pub use first_logins::FirstLogins;
pub use generated::{GeneratedPassword, generate_password};
pub use hash::{HashError, PasswordHash, hash_password};
pub use pool::{HashingBacklog, HashingPool};
pub use users::{MAX_OLD_PASSWORDS, OldPassword, UserList};
pub(crate) use users::{ManagedUsers, Passwords};
