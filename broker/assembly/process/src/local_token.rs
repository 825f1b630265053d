//! The admin token that a broker creates for itself, and how commands on the same machine find it.
//!
//! ```text
//!  broker ─┬─▶ data_dir/admin-token           the token, kept across restarts
//!          ├─▶ data_dir/admin-address         the address at which it is valid
//!          └─▶ /run/dunlin/127.0.0.1:9883     a copy, named after the admin address ─▶ commands
//! ```
//!
//! Only the broker's user and root can read these files. The broker holds a lock on the tokens while it runs. Commands
//! ignore a token that isn't locked or belongs to another address, so they never send it to another process that has
//! taken over the address.

use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use dunlin_config::Secret;
use dunlin_config::schema::scalar::Scalar;
use dunlin_os::{lock, private, runtime_directory};

/// Name of the file in the data directory that contains the admin token.
const TOKEN_FILE: &str = "admin-token";
/// Name of the file in the data directory that contains the admin address of the running broker.
const ADDRESS_FILE: &str = "admin-address";
/// Maximum length of an address as text.
const ADDRESS_BYTES_MAX: u64 = 64;
/// Length of an admin token in hexadecimal digits.
const TOKEN_CHARS: usize = 48;
/// Maximum number of brokers with the same admin address, each in its own network namespace.
const MAX_SAME_ADDRESS: usize = 8;

/// The admin token in use, with locks on the files that contain it.
pub struct LocalToken {
    /// The admin token.
    pub token: Secret,
    /// Token files, locked until this value is dropped.
    _files: Vec<File>,
}

impl LocalToken {
    /// Loads the admin token of the previous process, or creates one, and stores it where commands on this machine find
    /// it. If a file can't be written, this is only logged.
    ///
    /// Without a data directory, the admin token is kept until the machine restarts.
    ///
    /// # Errors
    /// The system has no random bytes.
    pub fn load_or_create_token_files(
        address: SocketAddr,
        data_dir: Option<&Path>,
    ) -> Result<Self, TokenError> {
        LocalToken::publish_in(runtime_directory::own(), address, data_dir)
    }

    fn publish_in(
        runtime: io::Result<PathBuf>,
        address: SocketAddr,
        data_dir: Option<&Path>,
    ) -> Result<Self, TokenError> {
        let mut copy = runtime.and_then(|directory| lock_unused_file(&directory, address));
        let kept = data_dir.map(|directory| directory.join(TOKEN_FILE));
        let earlier = match (&kept, &mut copy) {
            (Some(path), _) => File::open(path).ok().and_then(|mut file| read(&mut file)),
            (None, Ok(copy)) => read(copy),
            (None, Err(_)) => None,
        };
        let token = match &earlier {
            Some(token) => token.clone(),
            None => random_token()?,
        };
        let mut files = Vec::new();
        if let Some(path) = kept {
            match store_and_lock(&path, &token, earlier.is_some(), address) {
                Ok(file) => files.push(file),
                Err(error) => tracing::warn!(
                    path = %path.display(),
                    %error,
                    "cannot save the generated admin token in data_dir; the token is valid now, but the broker may \
                     generate a different one at the next start"
                ),
            }
        }
        match copy.and_then(|copy| write(copy, &token)) {
            Ok(file) => files.push(file),
            Err(error) => tracing::warn!(
                %error,
                "cannot write the admin token to the runtime directory, where `dunlin` commands on this machine look \
                 for it; run them with --config, so that they read the token from data_dir, or set admin.token"
            ),
        }
        Ok(LocalToken {
            // Can't fail: every text is a valid secret.
            token: Secret::from_text(&token).ok_or(TokenError::Invalid)?,
            _files: files,
        })
    }
}

/// Returns the admin token that an earlier process has created in this data directory.
pub fn read_saved_admin_token(data_dir: &Path) -> Option<Secret> {
    let mut file = File::open(data_dir.join(TOKEN_FILE)).ok()?;
    read(&mut file).map(Secret::new)
}

/// Result of a search for admin tokens.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FoundTokens {
    /// The admin tokens that were found. There can be several, for example if brokers in different network namespaces
    /// have the same address.
    pub tokens: Vec<String>,
    /// A token file that exists but that this user may not read.
    pub unreadable: Option<PathBuf>,
    /// The directories that were searched.
    pub searched: Vec<PathBuf>,
}

/// Finds the admin tokens of running brokers on this machine that can be reached at `targets`. Also looks in `data_dir`.
pub fn find(targets: &[SocketAddr], data_dir: Option<&Path>) -> FoundTokens {
    find_in(&runtime_directory::searched(), targets, data_dir)
}

fn find_in(
    directories: &[PathBuf],
    targets: &[SocketAddr],
    data_dir: Option<&Path>,
) -> FoundTokens {
    let addresses: Vec<_> = targets.iter().flat_map(listen_addresses).collect();
    let in_directory = |directory: &PathBuf| {
        let file_names = addresses.iter().flat_map(|address| file_names(*address));
        file_names
            .map(|name| directory.join(name))
            .collect::<Vec<_>>()
    };
    let copies = directories.iter().flat_map(in_directory);
    let may_listen = |directory: &&Path| match read_address(directory) {
        Ok(address) => addresses.contains(&address),
        // The attempt to read the token then reports the missing permission.
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    };
    let kept = data_dir
        .filter(may_listen)
        .map(|directory| directory.join(TOKEN_FILE));
    let mut found = FoundTokens::default();
    found.searched.extend_from_slice(directories);
    found.searched.extend(data_dir.map(Path::to_owned));
    for path in copies.chain(kept) {
        match read_if_locked(&path) {
            Ok(Some(token)) if !found.tokens.contains(&token) => found.tokens.push(token),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                found.unreadable.get_or_insert(path);
            }
            _ => {}
        }
    }
    found
}

/// Returns the listen addresses of brokers on this machine that can be reached at `target`. Wildcard addresses are
/// included only for loopback targets: any other address may belong to another machine, which must not get the admin
/// token.
fn listen_addresses(target: &SocketAddr) -> Vec<SocketAddr> {
    let mut addresses = vec![*target];
    if target.ip().is_loopback() {
        let port = target.port();
        addresses.extend([
            SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
            SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
        ]);
    }
    addresses
}

/// Returns the possible names of the token file for this admin address, in the order in which brokers use them.
fn file_names(address: SocketAddr) -> impl Iterator<Item = String> {
    let mut name = address.to_string();
    if cfg!(windows) {
        // File names cannot contain colons there.
        name = name.replace(':', "_");
    }
    (1..=MAX_SAME_ADDRESS).map(move |n| match n {
        1 => name.clone(),
        n => format!("{name}-{n}"),
    })
}

/// Opens and locks the first token file for this admin address that no running broker uses.
pub(super) fn lock_unused_file(directory: &Path, address: SocketAddr) -> io::Result<File> {
    for name in file_names(address) {
        let file = private::open_or_create(&directory.join(name))?;
        match lock::try_lock(&file) {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::other(format!(
        "{MAX_SAME_ADDRESS} other brokers use the address {address}"
    )))
}

/// Replaces the content of a file with a line. Commands that read the file meanwhile ignore an incomplete line.
fn write(mut file: File, line: &str) -> io::Result<File> {
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(format!("{line}\n").as_bytes())?;
    Ok(file)
}

/// Locks the token file in the data directory. First writes the file if it doesn't exist, and the address next to it.
fn store_and_lock(path: &Path, token: &str, exists: bool, address: SocketAddr) -> io::Result<File> {
    if !exists {
        dunlin_log::replace_file(path, format!("{token}\n").as_bytes())?;
    }
    let address_file = private::open_or_create(&path.with_file_name(ADDRESS_FILE))?;
    write(address_file, &address.to_string())?;
    let file = File::open(path)?;
    // Locking blocks briefly if a command is checking whether the broker runs.
    lock::lock(&file)?;
    Ok(file)
}

/// Reads the admin address of the broker that has used this data directory last.
fn read_address(data_dir: &Path) -> io::Result<SocketAddr> {
    let file = dunlin_os::file::open_without_following(&data_dir.join(ADDRESS_FILE))?;
    let text = io::read_to_string(file.take(ADDRESS_BYTES_MAX))?;
    let line = text.strip_suffix('\n').unwrap_or_default();
    line.parse().map_err(io::Error::other)
}

/// Reads the admin token from a file. Returns `None` if no running broker has locked the file, or the token is
/// incomplete.
fn read_if_locked(path: &Path) -> io::Result<Option<String>> {
    // Commands that root runs also search directories of other users, so don't follow links or block on pipes there.
    let mut file = dunlin_os::file::open_without_following(path)?;
    Ok(lock::is_locked(&file).then(|| read(&mut file)).flatten())
}

/// Reads the admin token from an open file, or returns `None` if the token is incomplete.
fn read(file: &mut File) -> Option<String> {
    let mut text = String::new();
    let most = TOKEN_CHARS as u64 + 1;
    file.take(most).read_to_string(&mut text).ok()?;
    let token = text.strip_suffix('\n')?;
    let is_complete = token.len() == TOKEN_CHARS && token.bytes().all(|c| c.is_ascii_hexdigit());
    is_complete.then(|| token.to_owned())
}

fn random_token() -> Result<String, TokenError> {
    let mut bytes = [0; TOKEN_CHARS / 2];
    getrandom::fill(&mut bytes).map_err(TokenError::Random)?;
    Ok(HEXLOWER.encode(&bytes))
}

/// Reason why the broker has no token of its own.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cannot create an admin token: no random bytes: {0}")]
    Random(getrandom::Error),
    #[error("no admin token")]
    Invalid,
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const ADDRESS: &str = "127.0.0.1:9883";

    fn publish(runtime: &Path, address: &str, data_dir: Option<&Path>) -> LocalToken {
        let address = address.parse().expect("an address");
        LocalToken::publish_in(Ok(runtime.to_owned()), address, data_dir).expect("randomness")
    }

    fn find(runtime: &Path, target: &str, data_dir: Option<&Path>) -> Vec<String> {
        let target = target.parse().expect("an address");
        find_in(&[runtime.to_owned()], &[target], data_dir).tokens
    }

    fn text(token: &LocalToken) -> String {
        token.token.reveal().to_owned()
    }

    #[test]
    fn a_token_is_found_while_its_broker_runs_and_kept_for_the_next_start() {
        let (runtime, data) = (tempfile::tempdir(), tempfile::tempdir());
        let (runtime, data) = (runtime.expect("a directory"), data.expect("a directory"));
        for data_dir in [None, Some(data.path())] {
            let first = publish(runtime.path(), ADDRESS, data_dir);
            let token = text(&first);
            assert_eq!(find(runtime.path(), ADDRESS, None), [token.as_str()]);
            drop(first);
            assert_eq!(find(runtime.path(), ADDRESS, data_dir), [""; 0]);
            let next = publish(runtime.path(), ADDRESS, data_dir);
            assert_eq!(text(&next), token);
        }
    }

    #[test]
    fn only_the_owner_can_read_the_files() {
        let (runtime, data) = (tempfile::tempdir(), tempfile::tempdir());
        let (runtime, data) = (runtime.expect("a directory"), data.expect("a directory"));
        let _token = publish(runtime.path(), ADDRESS, Some(data.path()));
        for file in [runtime.path().join(ADDRESS), data.path().join(TOKEN_FILE)] {
            let mode = fs::metadata(file).expect("a file").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }

    #[test]
    fn the_data_directory_is_enough() {
        let (runtime, data) = (tempfile::tempdir(), tempfile::tempdir());
        let (runtime, data) = (runtime.expect("a directory"), data.expect("a directory"));
        let missing = Err(io::ErrorKind::NotFound.into());
        let address = ADDRESS.parse().expect("an address");
        let token = LocalToken::publish_in(missing, address, Some(data.path()));
        let token = text(&token.expect("randomness"));
        // The first `LocalToken` was dropped above, which released the lock, so its token is not found.
        assert_eq!(find(runtime.path(), ADDRESS, Some(data.path())), [""; 0]);
        let missing = Err(io::ErrorKind::NotFound.into());
        let again = LocalToken::publish_in(missing, address, Some(data.path()));
        assert_eq!(text(again.as_ref().expect("randomness")), token);
        assert_eq!(find(runtime.path(), ADDRESS, Some(data.path())), [token]);
        // Another program may listen there.
        assert_eq!(
            find(runtime.path(), "127.0.0.1:1", Some(data.path())),
            [""; 0]
        );
    }

    #[test]
    fn brokers_with_the_same_address_keep_their_tokens_apart() {
        let runtime = tempfile::tempdir().expect("a directory");
        let one = publish(runtime.path(), ADDRESS, None);
        let other = publish(runtime.path(), ADDRESS, None);
        assert_eq!(
            find(runtime.path(), ADDRESS, None),
            [text(&one), text(&other)]
        );
        assert_eq!(find(runtime.path(), "127.0.0.1:9884", None), [""; 0]);
    }

    #[test]
    fn a_token_is_not_sent_to_other_machines() {
        let runtime = tempfile::tempdir().expect("a directory");
        let token = publish(runtime.path(), "[::]:9883", None);
        assert_eq!(find(runtime.path(), ADDRESS, None), [text(&token)]);
        assert_eq!(find(runtime.path(), "192.0.2.7:9883", None), [""; 0]);
    }

    #[test]
    fn half_a_token_is_replaced() {
        let data = tempfile::tempdir().expect("a directory");
        fs::write(data.path().join(TOKEN_FILE), "0123").expect("written");
        let token = publish(data.path(), ADDRESS, Some(data.path()));
        assert_eq!(text(&token).len(), TOKEN_CHARS);
        let kept = fs::read_to_string(data.path().join(TOKEN_FILE)).expect("read");
        assert_eq!(kept, text(&token) + "\n");
    }
}
