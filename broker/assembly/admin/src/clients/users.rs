//! What the catalog and the tenants add to the clients of sessions: full user names, attributes and old passwords.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use dunlin_auth::{AccessPolicy, Login, PasswordVersion};
use dunlin_catalog::Catalog;
use dunlin_connection::{FilteredClient, LabelCondition};
use dunlin_os::blocking::in_background;
use dunlin_router::{ClientView, Session};
use dunlin_topic::tenant;
use foldhash::quality::RandomState;
use tokio::task::yield_now;

use crate::context::Admin;

/// Number of users that are read before yielding to other tasks.
const USERS_PER_STEP: usize = 10_000;

/// Users at the time of a request.
pub struct Users {
    catalog: Catalog,
    /// Policy of any listener, which knows the tenants of users.
    policy: Option<Arc<AccessPolicy>>,
    /// Buffer for a name with the suffix of its tenant.
    full_name: RefCell<String>,
    /// Names of the users that meet all conditions on attributes.
    with_attributes: Option<Fingerprints>,
    /// Names of the users with an old password, each with the version of that password.
    with_old_password: Option<Fingerprints>,
}

/// Set of 64-bit hashes, which is searched much faster than the catalog. With a million users and sessions, one in ten
/// million scans has a false match, so actions check their clients again without it.
struct Fingerprints {
    hasher: RandomState,
    hashes: HashSet<u64, foldhash::fast::RandomState>,
}

impl Users {
    pub fn of(admin: &Admin) -> Self {
        Users {
            catalog: admin.catalog.current(),
            policy: admin.listeners.borrow().any_policy(),
            full_name: RefCell::default(),
            with_attributes: None,
            with_old_password: None,
        }
    }

    /// Reads the attributes of all users once, so that no client needs a search in the catalog. Afterwards, clients may
    /// only be matched against a filter with exactly these conditions.
    pub async fn index_attributes(&mut self, conditions: &[LabelCondition]) {
        let users = self.catalog.scan_users("").map(|user| {
            let attributes = user.attributes();
            let is_met = |it: &LabelCondition| it.matches(attributes.get(&it.name));
            conditions.iter().all(is_met).then_some(user.name)
        });
        self.with_attributes = Some(Fingerprints::collect(users).await);
    }

    /// Reads all old passwords once, so that no client needs a search in the catalog.
    pub async fn index_old_passwords(&mut self) {
        let passwords = self.catalog.old_passwords();
        let versions =
            passwords.map(|(name, old)| Some((name, PasswordVersion::of_hash(old.hash).0)));
        self.with_old_password = Some(Fingerprints::collect(versions).await);
    }

    /// Calls `read` with the client of a session. It must be quick, and must use neither the session nor this method.
    pub fn with_client<T>(
        &self,
        session: &Session,
        read: impl FnOnce(&FilteredClient<'_>, ClientView<'_>) -> T,
    ) -> T {
        session.read_client(|view| {
            let mut full_name = self.full_name.borrow_mut();
            let mut user = view.user;
            // The same as `Tenancy::full_name`, without its allocation.
            if let (Some(name), Some(policy)) = (view.user, &self.policy)
                && let Some(tenant) = tenant::of(&session.client_id)
                && policy.tenancy().of_user(name).is_none()
            {
                full_name.clear();
                full_name.extend([name, "@", tenant]);
                user = Some(full_name.as_str());
            }
            let client = FilteredClient {
                client_id: &session.client_id,
                user,
                address: view.address,
                labels: view.labels(),
                user_meets: &|condition| self.meets(view, condition),
            };
            read(&client, view)
        })
    }

    /// Returns whether a client has logged in with the old password of a managed user.
    pub fn uses_old_password(&self, client: ClientView<'_>) -> bool {
        let Some(name) = managed_user(client) else {
            return false;
        };
        // Release 0.5.0 has not stored the version of the password.
        let Some(version) = client.password_version else {
            return client.is_restored() && self.catalog.uses_old_password(name);
        };
        match &self.with_old_password {
            Some(users) => users.contains((name, version)),
            None => self.catalog.is_old_password(name, PasswordVersion(version)),
        }
    }

    /// Returns the attributes of a client's login and of its managed user.
    pub fn attributes(&self, client: ClientView<'_>) -> BTreeMap<String, String> {
        let of_user = managed_user(client).map(|name| self.catalog.profile(name).attributes);
        let all = of_user
            .unwrap_or_default()
            .iter()
            .chain(client.labels().attributes());
        all.map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    fn meets(&self, client: ClientView<'_>, condition: &LabelCondition) -> bool {
        managed_user(client).is_some_and(|name| match &self.with_attributes {
            // The login of a managed user has no attributes, so the user must meet all conditions anyway.
            Some(users) => users.contains(name),
            None => condition.matches(self.catalog.profile(name).attributes.get(&condition.name)),
        })
    }
}

impl Fingerprints {
    /// Collects the values that are `Some`. Yields to other tasks in between.
    async fn collect(values: impl Iterator<Item = Option<impl Hash>>) -> Self {
        let hasher = RandomState::default();
        let mut found = Vec::new();
        for (count, value) in (1..).zip(values) {
            found.extend(value.map(|value| hasher.hash_one(value)));
            if count % USERS_PER_STEP == 0 {
                yield_now().await;
            }
        }
        // In a loop of their own, the insertions wait for memory in parallel, and the table never grows.
        let hashes = in_background(move || HashSet::from_iter(found)).await;
        Fingerprints { hasher, hashes }
    }

    fn contains(&self, value: impl Hash) -> bool {
        !self.hashes.is_empty() && self.hashes.contains(&self.hasher.hash_one(value))
    }
}

/// Returns the managed user as which a client has logged in. Other logins may have the same name by chance.
fn managed_user(client: ClientView<'_>) -> Option<&str> {
    let is_managed = matches!(Login::decode(client.login), Login::Managed(_));
    client.user.filter(|_| is_managed)
}
