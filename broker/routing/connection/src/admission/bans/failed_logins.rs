//! Tells the guessing of passwords from devices whose password is outdated.
//!
//! Such a device has one wrong password, and many of them may share an address with devices that work. So the first wrong
//! password of a user name weighs little, and only further ones are guesses.
//!
//! A new password makes a whole fleet fail once. So a login takes back the wrong passwords of its user from its network, and
//! the user's next one from there doesn't count. It changes nothing for other users.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use dunlin_time::Monotonic;

/// Period in which the failed logins of a network are added up.
const WINDOW: Duration = Duration::from_secs(600);
/// Number of user names with one wrong password each that may fail for each guess that is allowed.
const USERS_PER_GUESS: usize = 40;
/// Length above which a password is a token. Nobody guesses those, and many devices may send theirs with one user name.
const MAX_GUESS_BYTES: usize = 72;
/// Maximum number of networks whose failed logins are counted.
const MAX_NETWORKS: usize = 4096;
/// Number of wrong passwords of all networks above which the network with the most is forgotten.
const MAX_PASSWORDS: usize = 100_000;
/// Number of accounts whose logins can be remembered, with four bytes each.
const KNOWN_ACCOUNT_SLOTS: usize = 1 << 20;

/// Recent failed logins of all networks.
#[derive(Debug, Default)]
pub(super) struct FailedLogins {
    networks: HashMap<IpAddr, Network>,
    /// Sum of the lengths of [`Network::passwords`].
    password_count: usize,
    known: KnownAccounts,
    next_sweep: Monotonic,
    hasher: RandomState,
}

/// Credentials of a refused client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FailedLogin<'a> {
    /// Name of the client's listener.
    pub listener: &'a str,
    pub client_id: &'a str,
    pub user: Option<&'a str>,
    pub password: Option<&'a [u8]>,
    /// Whether the refusal may also come from an outage of the login service, in which all devices fail with the right password.
    pub is_unverified: bool,
}

/// Judgement of a network after a failed login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    None,
    /// Many user names have failed. These may be retired devices, or somebody who tries a password on all users.
    ManyUsers,
    /// The network has sent too many different passwords for the same user names.
    Guessing,
    /// More user names have failed than retired devices explain.
    Spraying,
}

/// Failed logins from one network.
#[derive(Debug, Default)]
struct Network {
    since: Monotonic,
    /// Users that have had a wrong password, by the hashes of their names.
    users: HashMap<u64, User>,
    /// Hashes of the client IDs and of the passwords of unverified logins.
    unverified: HashSet<u64>,
    /// Number of `passwords` that may come from a retired device, or from somebody who tries a password on all users.
    first_attempts: usize,
    /// Number of `passwords` that have followed another one of the same device.
    further_attempts: usize,
    /// Hashes of the pairs of user name and wrong password.
    passwords: HashSet<u64>,
}

/// Failed logins of one user name from one network.
#[derive(Debug)]
struct User {
    /// Account whose login takes these failures back. `None` if they concern several accounts, or were unverified.
    account: Option<Account>,
    /// Whether the first failure was left out of [`Network::first_attempts`], because the account had logged in before.
    was_known: bool,
    /// This user's part of [`Network::passwords`]. Never empty.
    passwords: Vec<u64>,
}

/// Hash of a network, a listener and a user name. The same name may be another user on another listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Account(u64);

/// Accounts that have logged in. Each replaces an earlier one with the same slot. Empty until the first login.
#[derive(Debug, Default)]
struct KnownAccounts(Vec<u32>);

impl FailedLogins {
    /// Counts a wrong password. `limit` is the value of `bans.failed_logins`. A network that deserves a ban is forgotten.
    pub fn record(
        &mut self,
        network: IpAddr,
        login: FailedLogin<'_>,
        limit: usize,
        now: Monotonic,
    ) -> Suspicion {
        self.forget_expired(now);
        let FailedLogin { user, password, .. } = login;
        let has_room = self.networks.len() < MAX_NETWORKS || self.networks.contains_key(&network);
        if !has_room || password.is_some_and(is_token) {
            return Suspicion::None;
        }
        let account = self.account(network, login.listener, user);
        let failures = self.networks.entry(network).or_insert_with(|| Network {
            since: now,
            ..Network::default()
        });
        let pair = self.hasher.hash_one((user, password));
        if failures.passwords.insert(pair) {
            self.password_count += 1;
            let is_known = !login.is_unverified && self.known.contains(account);
            failures.count_attempt(login, pair, account, is_known, &self.hasher);
        }
        let suspicion = failures.suspicion(limit);
        if matches!(suspicion, Suspicion::Guessing | Suspicion::Spraying) {
            self.forget(network);
        } else if self.password_count > MAX_PASSWORDS {
            let largest = self
                .networks
                .iter()
                .max_by_key(|(_, failures)| failures.passwords.len());
            self.forget(largest.map_or(network, |(largest, _)| *largest));
        }
        suspicion
    }

    /// Takes note of a right password, which takes back the wrong ones of this user from this network.
    pub fn record_success(&mut self, network: IpAddr, listener: &str, user: &str) {
        let account = self.account(network, listener, Some(user));
        self.known.insert(account);
        if let Some(failures) = self.networks.get_mut(&network) {
            self.password_count -= failures.take_back(self.hasher.hash_one(Some(user)), account);
        }
    }

    fn account(&self, network: IpAddr, listener: &str, user: Option<&str>) -> Account {
        Account(self.hasher.hash_one((network, listener, user)))
    }

    fn forget(&mut self, network: IpAddr) {
        if let Some(failures) = self.networks.remove(&network) {
            self.password_count -= failures.passwords.len();
        }
    }

    fn forget_expired(&mut self, now: Monotonic) {
        if now < self.next_sweep {
            return;
        }
        self.next_sweep = now + Duration::from_secs(1);
        self.networks
            .retain(|_, network| now - network.since <= WINDOW);
        let counts = self
            .networks
            .values()
            .map(|network| network.passwords.len());
        self.password_count = counts.sum();
    }
}

impl Network {
    /// Counts a pair of user name and password that has not failed before. `pair` is its hash.
    fn count_attempt(
        &mut self,
        login: FailedLogin<'_>,
        pair: u64,
        account: Account,
        is_known: bool,
        hasher: &RandomState,
    ) {
        let name = hasher.hash_one(login.user);
        let user = self.users.entry(name).or_insert_with(|| User {
            account: Some(account),
            was_known: is_known,
            passwords: Vec::new(),
        });
        let is_new_user = user.passwords.is_empty();
        user.passwords.push(pair);
        if login.is_unverified || user.account != Some(account) {
            user.account = None;
        }
        if is_new_user && is_known {
            return;
        }
        let mut is_new_client = false;
        if login.is_unverified {
            // An outage refuses all devices, which may share a user name and differ only in their client IDs.
            is_new_client = self.unverified.insert(hasher.hash_one(login.client_id));
            let is_new_password = self.unverified.insert(hasher.hash_one(login.password));
            if is_new_user && is_new_password {
                return;
            }
        }
        if is_new_user || is_new_client {
            self.first_attempts += 1;
        } else {
            self.further_attempts += 1;
        }
    }

    /// Removes the wrong passwords of the user whose name has this hash, if all were for `account`. Returns their number.
    fn take_back(&mut self, name: u64, account: Account) -> usize {
        let user = match self.users.entry(name) {
            Entry::Occupied(entry) if entry.get().account == Some(account) => entry.remove(),
            _ => return 0,
        };
        for pair in &user.passwords {
            self.passwords.remove(pair);
        }
        self.first_attempts -= usize::from(!user.was_known);
        self.further_attempts -= user.passwords.len() - 1;
        user.passwords.len()
    }

    fn suspicion(&self, limit: usize) -> Suspicion {
        // The first passwords of all user names count as one guess together.
        let guesses = self.further_attempts + 1;
        if guesses >= limit {
            Suspicion::Guessing
        } else if self.first_attempts >= limit * USERS_PER_GUESS {
            Suspicion::Spraying
        } else if self.passwords.len() - self.further_attempts > limit {
            Suspicion::ManyUsers
        } else {
            Suspicion::None
        }
    }
}

impl KnownAccounts {
    fn insert(&mut self, account: Account) {
        if self.0.is_empty() {
            self.0 = vec![0; KNOWN_ACCOUNT_SLOTS];
        }
        self.0[account.slot()] = account.tag();
    }

    fn contains(&self, account: Account) -> bool {
        self.0.get(account.slot()) == Some(&account.tag())
    }
}

impl Account {
    fn slot(self) -> usize {
        self.0 as usize % KNOWN_ACCOUNT_SLOTS
    }

    /// Returns the number that tells the account from others with the same slot, and from an empty slot.
    fn tag(self) -> u32 {
        ((self.0 >> 32) as u32).max(1)
    }
}

/// Returns whether a password is too long to be a guess. Padding doesn't count, because some checks ignore it.
fn is_token(password: &[u8]) -> bool {
    let before_zero = password.split(|byte| *byte == 0).next().unwrap_or_default();
    before_zero.trim_ascii().len() > MAX_GUESS_BYTES
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const LIMIT: usize = 50;
    const LISTENER: &str = "plant";

    /// Returns the judgement after each of these pairs of user name and wrong password, which come from one address.
    fn judge(attempts: impl Iterator<Item = (String, String)>) -> Vec<Suspicion> {
        let mut logins = FailedLogins::default();
        let record = |(user, password): (String, String)| fail(&mut logins, 1, &user, &password);
        attempts.map(record).collect()
    }

    fn fail(logins: &mut FailedLogins, network: u32, user: &str, password: &str) -> Suspicion {
        let network = Ipv4Addr::from_bits(network).into();
        let login = FailedLogin {
            listener: LISTENER,
            client_id: user,
            user: Some(user),
            password: Some(password.as_bytes()),
            is_unverified: password.starts_with("unverified"),
        };
        logins.record(network, login, LIMIT, Monotonic::default())
    }

    fn succeed(logins: &mut FailedLogins, network: u32, user: &str) {
        logins.record_success(Ipv4Addr::from_bits(network).into(), LISTENER, user);
    }

    fn first(judgements: &[Suspicion], wanted: Suspicion) -> Option<usize> {
        let index = judgements.iter().position(|judged| *judged == wanted)?;
        Some(index + 1)
    }

    #[test]
    fn a_thousand_retired_devices_that_keep_retrying_cause_no_ban() {
        let device = |n: usize| (format!("pump-{}", n % 1000), format!("old-{}", n % 1000));
        let judgements = judge((0..5000).map(device));
        assert_eq!(first(&judgements, Suspicion::ManyUsers), Some(LIMIT + 1));
        assert_eq!(first(&judgements, Suspicion::Guessing), None);
        assert_eq!(first(&judgements, Suspicion::Spraying), None);
    }

    #[test]
    fn a_login_takes_back_the_wrong_passwords_of_its_user() {
        let mut logins = FailedLogins::default();
        for old_passwords in [["a", "b"], ["c", "d"]] {
            for user in (0..2500).map(|n| format!("pump-{n}")) {
                for password in old_passwords {
                    assert_eq!(fail(&mut logins, 1, &user, password), Suspicion::None);
                }
                succeed(&mut logins, 1, &user);
            }
        }
        assert_eq!(logins.password_count, 0);
    }

    #[test]
    fn a_fleet_whose_passwords_change_at_once_causes_no_ban_at_its_own_address() {
        let mut logins = FailedLogins::default();
        let users = Vec::from_iter((0..2500).map(|n| format!("pump-{n}")));
        for user in &users {
            succeed(&mut logins, 1, user);
        }
        for (network, expected) in [(1, None), (2, Some(2000))] {
            let judgements = users
                .iter()
                .map(|user| fail(&mut logins, network, user, "old"));
            let judgements = Vec::from_iter(judgements);
            assert_eq!(first(&judgements, Suspicion::Spraying), expected);
        }
        let guesses = (0..LIMIT).map(|n| fail(&mut logins, 1, "pump-0", &n.to_string()));
        assert_eq!(
            first(&Vec::from_iter(guesses), Suspicion::Guessing),
            Some(LIMIT - 1)
        );
    }

    #[test]
    fn a_login_does_not_help_to_guess_other_passwords() {
        let judge_between_logins = |attempt: fn(usize) -> (String, String)| {
            let mut logins = FailedLogins::default();
            Vec::from_iter((0..3000).map(attempt).map(|(user, password)| {
                fail(&mut logins, 1, "eve", "wrong");
                succeed(&mut logins, 1, "eve");
                // These logins are from another network, and of a namesake on another listener.
                succeed(&mut logins, 2, &user);
                logins.record_success(Ipv4Addr::from_bits(1).into(), "other", &user);
                fail(&mut logins, 1, &user, &password)
            }))
        };
        let guessing = judge_between_logins(|n| ("root".into(), n.to_string()));
        assert_eq!(first(&guessing, Suspicion::Guessing), Some(LIMIT));
        let spraying = judge_between_logins(|n| (n.to_string(), "123456".into()));
        assert_eq!(first(&spraying, Suspicion::Spraying), Some(2000));
    }

    #[test]
    fn guesses_count_across_users() {
        for users in [1, 10, 100] {
            let judgements = judge((0..500).map(|n| ((n % users).to_string(), n.to_string())));
            assert_eq!(
                first(&judgements, Suspicion::Guessing),
                Some(users + LIMIT - 1)
            );
        }
    }

    #[test]
    fn one_password_for_ever_more_users_causes_a_ban() {
        let judgements = judge((0..3000).map(|n| (n.to_string(), "123456".into())));
        assert_eq!(first(&judgements, Suspicion::Spraying), Some(2000));
    }

    #[test]
    fn unverified_logins_only_count_if_the_user_or_the_password_repeats() {
        let outage = judge((0..3000).map(|n| (n.to_string(), format!("unverified-{n}"))));
        assert_eq!(outage[LIMIT..], [Suspicion::ManyUsers; 3000 - LIMIT]);
        let spraying = judge((0..3000).map(|n| (n.to_string(), "unverified".into())));
        assert_eq!(first(&spraying, Suspicion::Spraying), Some(2001));
        let guesses = judge((0..100).map(|n| ("root".into(), format!("unverified-{n}"))));
        assert_eq!(first(&guesses, Suspicion::Guessing), Some(LIMIT));
    }

    #[test]
    fn unverified_logins_of_devices_with_one_user_name_are_no_guesses() {
        let mut logins = FailedLogins::default();
        let judgements = Vec::from_iter((0..3000).map(|n| {
            let name = n.to_string();
            let login = FailedLogin {
                listener: LISTENER,
                client_id: &name,
                user: Some("device"),
                password: Some(name.as_bytes()),
                is_unverified: true,
            };
            logins.record(Ipv4Addr::from_bits(1).into(), login, LIMIT, Monotonic(0))
        }));
        assert_eq!(first(&judgements, Suspicion::Guessing), None);
        assert_eq!(first(&judgements, Suspicion::Spraying), Some(2001));
    }

    #[test]
    fn expired_tokens_are_no_guesses_but_padded_passwords_are() {
        for (padding, expected) in [("x", None), (" ", Some(LIMIT)), ("\0", Some(LIMIT))] {
            let attempt = |n| ("jwt".into(), format!("{n}{}", padding.repeat(100)));
            let judgements = judge((0..100).map(attempt));
            assert_eq!(first(&judgements, Suspicion::Guessing), expected);
        }
    }

    #[test]
    fn failures_from_many_networks_take_bounded_memory_and_change_no_judgement() {
        let mut logins = FailedLogins::default();
        for network in 0..200 {
            for user in 0..1000 {
                fail(&mut logins, network, &user.to_string(), "wrong");
            }
        }
        assert!(logins.password_count <= MAX_PASSWORDS);
        let retired = (0..200).map(|n| fail(&mut logins, 201, &n.to_string(), "old"));
        assert_eq!(first(&Vec::from_iter(retired), Suspicion::Guessing), None);
        let guesses = (0..LIMIT).map(|n| fail(&mut logins, 200, "root", &n.to_string()));
        assert_eq!(
            first(&Vec::from_iter(guesses), Suspicion::Guessing),
            Some(LIMIT)
        );
    }
}
