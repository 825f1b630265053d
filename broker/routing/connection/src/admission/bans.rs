//! Bans of clients, users and addresses, set by operators or automatically, and bans of all clients that match a filter.
//!
//! There are two kinds of automatic bans. An address is banned if it guesses passwords, which `failed_logins` detects.
//! A client with several connections within a minute that ended without DISCONNECT is banned by client ID and address.
//! The ban applies only to that address, so that a client elsewhere can't lock out another one by using its client ID.
//! Clients with a loopback address and clients without an IP address, such as those of Unix sockets, are never banned
//! automatically, because a ban of a local proxy would affect all its clients.

mod failed_logins;
mod filter;
mod filter_index;
mod filter_table;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use dunlin_auth::{AccessPolicy, network_of};
use dunlin_time::{Monotonic, Now, WallTime};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::failed_logins::FailedLogin;
use self::failed_logins::{FailedLogins, Suspicion};
pub use self::filter::{BanFilter, BanSubject, InvalidBanFilter};
use self::filter_index::Stop;
use self::filter_table::FilterTable;

/// Maximum number of bans. If it is reached, a new ban replaces the expired or automatic one that ends first.
pub const MAX_BANS: usize = 15_000;
/// Maximum number of clients whose abnormally closed connections are counted.
const CLIENT_SLOTS: usize = 4096;
/// Time by which refusals are delayed for an address from which many users have failed. Right passwords don't wait.
const REFUSAL_DELAY: Duration = Duration::from_millis(500);
/// Period in which a client's abnormally closed connections are added up for automatic bans.
const BROKEN_CONNECTIONS_WINDOW: Duration = Duration::from_secs(60);
/// Time for which expired and lifted manual bans are kept if their end cannot be stored in the catalog.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Clients to which a ban applies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BanTarget {
    /// All clients with this client ID.
    Client(Box<str>),
    /// All clients with this user name.
    User(Box<str>),
    /// All clients from this address. The base address of an IPv6 [network](network_of) stands for the whole network.
    Address(IpAddr),
    /// Clients with this client ID from this IPv4 address or IPv6 network.
    Device(Box<str>, IpAddr),
    /// All clients that match a filter.
    Filter(Arc<BanFilter>),
}

/// Reason why a kind and a value are not a [`BanTarget`]. The message starts with the invalid argument.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBanTarget {
    #[error("kind: must be client, user, address, device or filter")]
    UnknownKind,
    #[error("value: missing")]
    MissingValue,
    #[error("value: not an IP address; example: 192.0.2.7, or 192.0.2.0/24 as a pattern")]
    Address,
    #[error("value: not a client ID with an address; example: pump@192.0.2.7")]
    Device,
    #[error("value: {0}")]
    Filter(#[from] InvalidBanFilter),
}

impl BanTarget {
    /// Parses the target of a ban, for example a `value` with the user name for the `kind` "user".
    ///
    /// # Errors
    /// The kind is unknown, or the value doesn't fit it.
    pub fn parse(kind: &str, value: &str) -> Result<Self, InvalidBanTarget> {
        let address = |text: &str| {
            let address = text.trim_suffix(NETWORK_SUFFIX).parse();
            address.map(|address: IpAddr| address.to_canonical())
        };
        match (kind, value) {
            (_, "") => Err(InvalidBanTarget::MissingValue),
            ("client", id) => Ok(BanTarget::Client(id.into())),
            ("user", name) => Ok(BanTarget::User(name.into())),
            ("address", text) => address(text)
                .map(BanTarget::Address)
                .map_err(|_| InvalidBanTarget::Address),
            ("device", text) => text
                .rsplit_once('@')
                .and_then(|(id, from)| {
                    let network = network_of(address(from).ok()?);
                    Some(BanTarget::Device(id.into(), network))
                })
                .ok_or(InvalidBanTarget::Device),
            ("filter", text) => Ok(BanTarget::Filter(Arc::new(BanFilter::parse(text)?))),
            _ => Err(InvalidBanTarget::UnknownKind),
        }
    }

    /// Returns the kind of ban target: `client`, `user`, `address`, `device` or `filter`.
    pub fn kind(&self) -> &'static str {
        match self {
            BanTarget::Client(_) => "client",
            BanTarget::User(_) => "user",
            BanTarget::Address(_) => "address",
            BanTarget::Device(..) => "device",
            BanTarget::Filter(_) => "filter",
        }
    }
}

impl fmt::Display for BanTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BanTarget::Client(name) | BanTarget::User(name) => f.write_str(name),
            BanTarget::Address(address) => {
                write!(f, "{address}{}", ipv6_prefix_length_suffix(*address))
            }
            BanTarget::Device(id, address) => {
                write!(f, "{id}@{address}{}", ipv6_prefix_length_suffix(*address))
            }
            BanTarget::Filter(filter) => f.write_str(filter.as_str()),
        }
    }
}

/// Suffix that marks an IPv6 address as a whole network.
const NETWORK_SUFFIX: &str = "/64";

fn ipv6_prefix_length_suffix(address: IpAddr) -> &'static str {
    let host_bits = match address {
        IpAddr::V6(v6) => v6.to_bits() as u64,
        IpAddr::V4(_) => 1,
    };
    if host_bits == 0 && network_of(address) == address {
        NETWORK_SUFFIX
    } else {
        ""
    }
}

/// End, reason and origin of a ban.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ban {
    /// End of the ban; `None` if it lasts until an operator lifts it.
    pub until: Option<WallTime>,
    pub reason: String,
    /// Name of the operator who set the ban; `None` for automatic bans.
    pub operator: Option<String>,
    /// Tenant whose caller set the ban.
    pub tenant: Option<String>,
    /// Time of the last change.
    pub updated_at: WallTime,
    /// Number that grows with each change, usually its date in milliseconds. If two cluster nodes have different
    /// versions of a ban, the higher one wins.
    pub version: u64,
}

/// Thresholds for automatic bans. A threshold of 0 disables the ban.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BanRules {
    /// Number of guessed passwords within ten minutes for which an address is banned.
    pub failed_logins: u32,
    /// Number of connections within a minute that a client may end without DISCONNECT before it is banned.
    pub broken_connections: u32,
    /// Duration of automatic bans.
    pub duration: Duration,
}

/// List of all bans, and the counters for automatic bans.
#[derive(Debug, Default)]
pub struct BanList {
    /// Number of bans in the list. While it is 0, the list isn't locked to check connecting clients.
    count: AtomicUsize,
    // Locked for each connecting client while there are bans.
    bans: Mutex<HashMap<BanTarget, Ban>>,
    /// Filters of the entries in `bans`, which logins search without that lock.
    filters: FilterTable,
    // Locked briefly to copy the rules when a remote client has sent a password or a connection ends abnormally.
    rules: Mutex<BanRules>,
    // Locked briefly when a remote client has sent a password.
    logins: Mutex<FailedLogins>,
    // Locked briefly when a connection ends abnormally.
    broken_connections: Mutex<Vec<BrokenConnections>>,
    hasher: RandomState,
    changed: Notify,
}

/// Abnormally closed connections of one client.
#[derive(Clone, Debug, Default)]
struct BrokenConnections {
    /// Hash of the client ID and the client's network.
    hash: u64,
    since: Monotonic,
    count: u32,
}

impl BanList {
    /// Changes the thresholds for automatic bans.
    pub fn set_rules(&self, rules: BanRules) {
        *self.rules.lock() = rules;
    }

    /// Adds or changes a ban. `from` is the last address of the banned client, for the log.
    ///
    /// # Errors
    /// The list already contains [`MAX_BANS`] active manual bans.
    pub fn add(
        &self,
        target: BanTarget,
        mut ban: Ban,
        from: Option<IpAddr>,
    ) -> Result<(), TooManyBans> {
        let mut bans = self.bans.lock();
        if let Some(known) = bans.get(&target) {
            // An automatic ban must not shorten a manual one.
            if ban.operator.is_none()
                && known.operator.is_some()
                && !known.is_expired(ban.updated_at)
            {
                return Ok(());
            }
            // The stored version of this ban may come from a clock that was ahead, and the new version must still be
            // higher.
            ban.version = ban.version.max(known.next_version(ban.updated_at));
        }
        self.insert_ban(&mut bans, &target, &ban)?;
        drop(bans);
        ban.log(&target, from, ban.updated_at);
        Ok(())
    }

    /// Merges another node's version of a manual ban, if it is newer. Returns whether it bans a target that wasn't
    /// banned on this node.
    pub fn merge(&self, target: &BanTarget, ban: &Ban, now: WallTime) -> bool {
        let mut bans = self.bans.lock();
        let known = bans.get(target);
        if known.is_some_and(|known| known.version >= ban.version) || ban.is_removable(now) {
            return false;
        }
        let was_banned = known.is_some_and(|known| !known.is_expired(now));
        let is_new = !was_banned && !ban.is_expired(now);
        let has_room = self.insert_ban(&mut bans, target, ban).is_ok();
        if is_new && has_room {
            ban.log(target, None, now);
        }
        is_new && has_room
    }

    fn insert_ban(
        &self,
        bans: &mut HashMap<BanTarget, Ban>,
        target: &BanTarget,
        ban: &Ban,
    ) -> Result<(), TooManyBans> {
        if bans.len() >= MAX_BANS && !bans.contains_key(target) {
            let is_replaceable =
                |known: &Ban| known.operator.is_none() || known.is_expired(ban.updated_at);
            let replaceable = bans.iter().filter(|(_, known)| is_replaceable(known));
            let first = replaceable
                .min_by_key(|(_, ban)| ban.until)
                .map(|(target, _)| target.clone());
            bans.remove(&first.ok_or(TooManyBans)?);
        }
        self.add_filter(target);
        bans.insert(target.clone(), ban.clone());
        self.count.store(bans.len(), Relaxed);
        self.changed.notify_one();
        Ok(())
    }

    /// Call it with `bans` locked until the ban is inserted, or a rebuild could drop the filter as that of an ended ban.
    fn add_filter(&self, target: &BanTarget) {
        if let BanTarget::Filter(filter) = target {
            self.filters.add(filter);
        }
    }

    fn note_end_of_filter(&self, target: &BanTarget) {
        if let BanTarget::Filter(filter) = target {
            self.filters.note_end(filter);
        }
    }

    /// Adds a stored ban, even if the list is full.
    pub fn restore(&self, target: BanTarget, ban: Ban) {
        let mut bans = self.bans.lock();
        self.add_filter(&target);
        bans.insert(target, ban);
        self.count.store(bans.len(), Relaxed);
    }

    /// Returns the manual ban of a target, which may have ended.
    pub fn manual(&self, target: &BanTarget) -> Option<Ban> {
        self.bans
            .lock()
            .get(target)
            .filter(|ban| ban.operator.is_some())
            .cloned()
    }

    /// Removes a ban whose end is stored.
    pub fn forget(&self, target: &BanTarget) {
        let mut bans = self.bans.lock();
        bans.remove(target);
        self.note_end_of_filter(target);
        self.count.store(bans.len(), Relaxed);
    }

    /// Lifts a ban, and gives this change at least `min_version`. Returns `false` if the target wasn't banned.
    pub fn lift(&self, target: &BanTarget, now: WallTime, min_version: u64) -> bool {
        let mut bans = self.bans.lock();
        let Some(ban) = bans.get_mut(target).filter(|ban| !ban.is_expired(now)) else {
            return false;
        };
        ban.version = ban.next_version(now).max(min_version);
        ban.until = Some(now);
        ban.updated_at = now;
        self.note_end_of_filter(target);
        self.changed.notify_one();
        true
    }

    /// Moves the times of a ban back by `downtime`, so that the downtime counts towards its duration. Does nothing if the
    /// ban no longer equals `stored`, its state before the downtime.
    pub fn count_broker_downtime_towards_ban(
        &self,
        target: &BanTarget,
        stored: &Ban,
        downtime: Duration,
    ) {
        let mut bans = self.bans.lock();
        if let Some(ban) = bans.get_mut(target).filter(|ban| **ban == *stored) {
            ban.shift(ban.updated_at.before(downtime).ms_since(ban.updated_at));
            self.changed.notify_one();
        }
    }

    /// Returns all active bans.
    pub fn list(&self, now: WallTime) -> Vec<(BanTarget, Ban)> {
        let mut all = self.list_with_lifted(now);
        all.retain(|(_, ban)| !ban.is_expired(now));
        all
    }

    /// Calls `visit` for each active ban. Connecting clients wait meanwhile, and `visit` must not use this list.
    pub fn for_each_active(&self, now: WallTime, mut visit: impl FnMut(&BanTarget, &Ban)) {
        let bans = self.bans.lock();
        for (target, ban) in bans.iter().filter(|(_, ban)| !ban.is_expired(now)) {
            visit(target, ban);
        }
    }

    /// Returns all bans, including recently expired or lifted manual ones.
    pub fn list_with_lifted(&self, now: WallTime) -> Vec<(BanTarget, Ban)> {
        let mut bans = self.bans.lock();
        bans.retain(|_, ban| !ban.is_removable(now));
        self.count.store(bans.len(), Relaxed);
        let bans = bans.iter();
        bans.map(|(target, ban)| (target.clone(), ban.clone()))
            .collect()
    }

    /// Returns the reason why a target is banned, or `None` if it isn't.
    pub fn active_ban_reason(
        &self,
        target: impl FnOnce() -> BanTarget,
        now: WallTime,
    ) -> Option<String> {
        if self.count.load(Relaxed) == 0 {
            return None;
        }
        let target = target();
        let bans = self.bans.lock();
        let ban = bans.get(&target).filter(|ban| !ban.is_expired(now))?;
        Some(match &target {
            BanTarget::Filter(_) => format!("the filter {target} bans this client: {}", ban.reason),
            _ => format!("this {} is banned: {}", target.kind(), ban.reason),
        })
    }

    /// Returns whether there may be bans by filter.
    pub fn has_filters(&self) -> bool {
        self.filters.is_used()
    }

    /// Returns the reason why a filter bans a client, or `None` if none does. `access` is the policy of its listener.
    pub fn reason_by_filter(
        &self,
        client: &BanSubject<'_>,
        access: &AccessPolicy,
        now: WallTime,
    ) -> Option<String> {
        if !self.has_filters() {
            return None;
        }
        let mut reason = None;
        let mut accept = |filter: &Arc<BanFilter>| {
            reason = self.active_ban_reason(|| BanTarget::Filter(filter.clone()), now);
            reason.is_some()
        };
        match self.filters.search(client, access, &mut accept) {
            // Admitting the client would let a long client ID defeat a ban.
            Err(Stop::TooCostly) => Some(
                "checking this client against the bans by filter takes too long: shorten its client ID, user name or \
                 attributes, or use fewer similar filters"
                    .into(),
            ),
            Ok(()) | Err(Stop::Accepted) => reason,
        }
    }

    /// Waits until bans by filter have changed. They apply at once, but are slow to check until [`Self::index_filters`].
    pub async fn filters_changed(&self) {
        self.filters.outdated().await;
    }

    /// Indexes the changed bans by filter. This can take tens of milliseconds, in which logins continue.
    pub fn index_filters(&self, now: WallTime) {
        self.filters.rebuild(|filter| {
            let target = BanTarget::Filter(filter.clone());
            let bans = self.bans.lock();
            bans.get(&target).is_some_and(|ban| !ban.is_expired(now))
        });
    }

    /// Returns the reason why an address or its network is banned, or `None` if it isn't.
    pub fn reason_for_address(&self, address: IpAddr, now: WallTime) -> Option<String> {
        let reason = self.active_ban_reason(|| BanTarget::Address(address), now);
        reason.or_else(|| self.active_ban_reason(|| BanTarget::Address(network_of(address)), now))
    }

    /// Waits until a ban is added, changed or lifted.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Wakes the task that waits in [`Self::changed`].
    pub fn notify_changed(&self) {
        self.changed.notify_one();
    }

    /// Counts a wrong password, and bans the client's address if it is guessing. Returns the time for which the refusal
    /// should be delayed.
    pub(crate) fn login_failed(
        &self,
        from: IpAddr,
        login: FailedLogin<'_>,
        now: Now,
    ) -> Option<Duration> {
        let rules = *self.rules.lock();
        if rules.failed_logins == 0 || from.is_loopback() {
            return None;
        }
        let network = network_of(from);
        let limit = rules.failed_logins as usize;
        let suspicion = self
            .logins
            .lock()
            .record(network, login, limit, now.monotonic);
        let cause = match suspicion {
            Suspicion::None => return None,
            Suspicion::ManyUsers => return Some(REFUSAL_DELAY),
            Suspicion::Guessing => format!("{limit} different wrong passwords"),
            Suspicion::Spraying => "wrong passwords for too many different users or clients".into(),
        };
        let reason = format!(
            "{cause} within ten minutes (bans.failed_logins); all clients from this address are refused"
        );
        self.add_automatic(BanTarget::Address(network), reason, &rules, Some(from), now);
        None
    }

    /// Takes note of a right password, so that wrong ones of this user don't ban the client's address.
    pub(crate) fn login_succeeded(&self, from: IpAddr, listener: &str, user: &str) {
        if from.is_loopback() || self.rules.lock().failed_logins == 0 {
            return;
        }
        let network = network_of(from);
        self.logins.lock().record_success(network, listener, user);
    }

    /// Counts an abnormally closed connection, and bans the client if it had too many. Connections that the broker
    /// closed because of a client's error count, too.
    pub fn connection_broken(&self, client_id: &str, from: Option<IpAddr>, now: Now) {
        let rules = *self.rules.lock();
        let Some(from) = from.filter(|from| rules.broken_connections > 0 && !from.is_loopback())
        else {
            return;
        };
        let network = network_of(from);
        let hash = self.hasher.hash_one((client_id, network));
        let mut all = self.broken_connections.lock();
        if all.is_empty() {
            all.resize(CLIENT_SLOTS, BrokenConnections::default());
        }
        let broken_connections = &mut all[hash as usize % CLIENT_SLOTS];
        let is_expired = now.monotonic - broken_connections.since > BROKEN_CONNECTIONS_WINDOW;
        // Several clients may hash to the same table entry. The current client takes the entry over if it has expired,
        // or if the other client in it has only one abnormally closed connection, and so is far from being banned.
        if is_expired || broken_connections.hash != hash && broken_connections.count <= 1 {
            *broken_connections = BrokenConnections {
                hash,
                since: now.monotonic,
                count: 0,
            };
        }
        if broken_connections.hash != hash {
            return;
        }
        broken_connections.count += 1;
        if broken_connections.count <= rules.broken_connections {
            return;
        }
        broken_connections.count = 0;
        drop(all);
        let reason = format!(
            "more than {} connections within a minute ended without DISCONNECT (bans.connects); the client probably \
             fails right after connecting",
            rules.broken_connections
        );
        let device = BanTarget::Device(client_id.into(), network);
        self.add_automatic(device, reason, &rules, Some(from), now);
    }

    fn add_automatic(
        &self,
        target: BanTarget,
        reason: String,
        rules: &BanRules,
        from: Option<IpAddr>,
        now: Now,
    ) {
        let ban = Ban {
            until: Some(now.wall + rules.duration),
            reason,
            operator: None,
            tenant: None,
            updated_at: now.wall,
            version: now.wall.0,
        };
        if self.add(target, ban, from).is_err() {
            tracing::warn!(
                address = from.map(tracing::field::display),
                "cannot ban a client automatically: the limit of {MAX_BANS} bans is reached, remove manual bans"
            );
        }
    }
}

impl Ban {
    /// Converts the timestamps of this ban to a clock that is ahead by `shift_ms`.
    pub fn shift(&mut self, shift_ms: i64) {
        self.until = self.until.map(|until| until.shifted(shift_ms));
        self.updated_at = self.updated_at.shifted(shift_ms);
    }

    /// Logs a ban that is new to this process. `from` is the last address of the banned client.
    pub fn log(&self, target: &BanTarget, from: Option<IpAddr>, now: WallTime) {
        let address = match target {
            BanTarget::Address(address) => from.or(Some(*address)),
            _ => from,
        };
        // Use the system clock for the log, because the time of the store can lag behind it.
        let date = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        // The address is the first field, so that tools like fail2ban find it.
        tracing::warn!(
            address = address.map(tracing::field::display),
            kind = target.kind(),
            value = target.to_string(),
            expires_unix_seconds = self.until.map(|until| (date + (until - now)).as_secs()),
            operator = self.operator,
            reason = self.reason,
            "banned"
        );
    }

    fn next_version(&self, now: WallTime) -> u64 {
        self.version
            .saturating_add_signed(now.ms_since(self.updated_at).max(1))
    }

    /// Returns whether the ban has expired or was lifted.
    pub fn is_expired(&self, now: WallTime) -> bool {
        // Lifting a ban sets `until` to the time of the update. If the node that lifted it has a clock that is ahead,
        // this time is still in the future here, so also compare with `updated_at`.
        self.until
            .is_some_and(|until| until <= now.max(self.updated_at))
    }

    fn is_removable(&self, now: WallTime) -> bool {
        let retention = self.operator.as_ref().map_or(Duration::ZERO, |_| RETENTION);
        self.until.is_some_and(|until| until + retention <= now)
    }
}

/// Error: there are already [`MAX_BANS`] active manual bans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooManyBans;
