//! Filters of bans, by tenant. A login only meets those of its own tenant, and those for all clients.
//!
//! A new filter applies at once, from a short list. A background task then moves it into an index. Filters of ended bans
//! stay until then too, so the caller looks up the ban of a matching filter.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use dunlin_auth::AccessPolicy;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::filter::{BanFilter, BanSubject};
use super::filter_index::{FilterIndex, Search, Stop};
use crate::client_filter::{FilteredClient, LabelCondition};

/// Name of the [`Scope`] with the filters that apply to all clients. No tenant has it.
const ALL_CLIENTS: &str = "";

#[derive(Debug, Default)]
pub(super) struct FilterTable {
    /// Whether `scopes` has an entry. Otherwise, logins don't lock it.
    is_used: AtomicBool,
    // Only locked to copy or replace pointers, and to append a filter.
    scopes: RwLock<HashMap<Box<str>, Scope>>,
    /// Makes calls of [`FilterTable::rebuild`] take turns.
    rebuilding: Mutex<()>,
    outdated: Notify,
}

/// Filters of one tenant, or for all clients.
#[derive(Clone, Debug, Default)]
struct Scope {
    index: Arc<FilterIndex>,
    /// Filters that were added since `index` was built.
    recent: Arc<Vec<Arc<BanFilter>>>,
    is_outdated: bool,
}

impl FilterTable {
    pub fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    pub fn add(&self, filter: &Arc<BanFilter>) {
        let mut scopes = self.scopes.write();
        let scope = scopes.entry(scope_of(filter).into()).or_default();
        Arc::make_mut(&mut scope.recent).push(filter.clone());
        scope.is_outdated = true;
        self.is_used.store(true, Relaxed);
        self.outdated.notify_one();
    }

    /// Makes the next rebuild drop the filter of a ban that has ended.
    pub fn note_end(&self, filter: &BanFilter) {
        if let Some(scope) = self.scopes.write().get_mut(scope_of(filter)) {
            scope.is_outdated = true;
            self.outdated.notify_one();
        }
    }

    /// Waits until [`FilterTable::rebuild`] has work.
    pub async fn outdated(&self) {
        self.outdated.notified().await;
    }

    /// Replaces the outdated indexes with ones that have the filters for which `is_active` is true.
    pub fn rebuild(&self, is_active: impl Fn(&Arc<BanFilter>) -> bool) {
        let _turn = self.rebuilding.lock();
        let mut outdated = Vec::new();
        for (name, scope) in self.scopes.write().iter_mut() {
            if std::mem::take(&mut scope.is_outdated) {
                outdated.push((name.clone(), scope.clone()));
            }
        }
        // `old` keeps the previous index, so that it isn't freed under the lock.
        for (name, old) in outdated {
            let all = old.index.filters().iter().chain(old.recent.iter());
            let active: HashSet<_> = all.filter(|filter| is_active(filter)).cloned().collect();
            let index = Arc::new(FilterIndex::new(Vec::from_iter(active)));

            let mut scopes = self.scopes.write();
            let scope = scopes.get_mut(&name).expect("only rebuilds remove scopes");
            scope.index = index;
            scope.recent = Arc::new(scope.recent[old.recent.len()..].to_vec());
            if scope.index.filters().is_empty() && scope.recent.is_empty() {
                scopes.remove(&name);
                self.is_used.store(!scopes.is_empty(), Relaxed);
            }
        }
    }

    /// Offers the filters that match a client to `accept`, until it returns true. Holds no lock meanwhile.
    pub fn search(
        &self,
        subject: &BanSubject<'_>,
        access: &AccessPolicy,
        accept: &mut dyn FnMut(&Arc<BanFilter>) -> bool,
    ) -> Result<(), Stop> {
        let scopes = self.scopes.read();
        let of_all = scopes.get(ALL_CLIENTS).cloned();
        let of_tenant = subject.tenant.and_then(|name| scopes.get(name)).cloned();
        drop(scopes);
        if of_all.is_none() && of_tenant.is_none() {
            return Ok(());
        }
        let tenancy = access.tenancy();
        let user = subject
            .user
            .map(|user| tenancy.full_name(subject.tenant, user));
        let attributes = access.user_attributes(subject.login, subject.user);
        let client = FilteredClient {
            client_id: subject.client_id,
            user: user.as_deref(),
            address: subject.address,
            labels: subject.labels,
            user_meets: &|it: &LabelCondition| it.matches(attributes.get(&it.name)),
        };
        if let Some(scope) = of_all {
            let mut search = Search::new(&client, attributes, &mut *accept);
            scope.index.search(&mut search)?;
            // All of the operator's filters are recent for a moment after a start, which must not refuse anybody.
            for filter in scope.recent.iter() {
                search.check_without_charge(filter)?;
            }
        }
        if let Some(scope) = of_tenant {
            let mut search = Search::new(&client, attributes, &mut *accept);
            scope.index.search(&mut search)?;
            for filter in scope.recent.iter() {
                search.check(filter)?;
            }
        }
        Ok(())
    }
}

fn scope_of(filter: &BanFilter) -> &str {
    filter.tenant().unwrap_or(ALL_CLIENTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(text: &str) -> Arc<BanFilter> {
        Arc::new(BanFilter::parse(text).unwrap())
    }

    #[test]
    fn a_filter_that_arrives_during_a_rebuild_is_kept_for_the_next() {
        let table = FilterTable::default();
        let sizes = || {
            let scopes = table.scopes.read();
            let scope = &scopes[ALL_CLIENTS];
            (scope.index.filters().len(), scope.recent.len())
        };
        table.add(&filter("user=ada"));
        table.rebuild(|_| {
            table.add(&filter("user=eve"));
            false
        });
        assert_eq!(sizes(), (0, 1));
        table.add(&filter("user=eve"));
        table.rebuild(|_| true);
        assert_eq!(sizes(), (1, 0));
        table.note_end(&filter("user=eve"));
        table.rebuild(|_| false);
        assert!(!table.is_used());
    }

    #[test]
    fn a_change_of_a_tenant_rebuilds_only_its_own_index() {
        let table = FilterTable::default();
        table.add(&filter("user=ada"));
        table.add(&filter("tenant=b&user=ada"));
        table.rebuild(|_| true);
        table.add(&filter("tenant=a&user=ada"));
        table.rebuild(|filter| {
            assert_eq!(filter.tenant(), Some("a"));
            true
        });
    }
}
