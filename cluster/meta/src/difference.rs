//! Changes between two cluster states, computed without the log entries between them.

use crate::changes::Change;
use crate::ids::StoreId;
use crate::state::ClusterState;
use crate::state::members::{Member, MemberStatus};
use crate::state::routes::Interest;
use crate::state::sessions::PersistentSession;
use crate::state::stores::SessionStore;

impl ClusterState {
    /// Reports the changes that lead from an older cluster state to this one, without changes that were undone in the
    /// meantime. Used when a node receives a [snapshot](ClusterState::snapshot) because the log no longer has the
    /// entries that the node missed. If `older` is `ClusterState::default()`, reports all members, session stores,
    /// topic filters and persistent sessions.
    pub fn changes_since(&self, older: &ClusterState, mut report: impl FnMut(Change)) {
        for (client, PersistentSession { store, generation }) in older.sessions() {
            if self.session(client) != Some(PersistentSession { store, generation }) {
                report(Change::SessionEnded {
                    client,
                    store,
                    generation,
                });
            }
        }
        let removed = older.stores().filter(|(id, _)| self.store(*id).is_none());
        removed.for_each(|(id, store)| store.report_removed(id, &mut report));
        for Member { node, .. } in older.members() {
            if self.member(node.id).is_err() {
                report(Change::Removed { node: node.id });
            }
        }
        for member in self.members() {
            member.changes_since(older.member(member.node.id).ok(), &mut report);
        }
        for (id, store) in self.stores() {
            store.changes_since(id, older.store(id), &mut report);
        }
        for (client, PersistentSession { store, generation }) in self.sessions() {
            if older.session(client) != Some(PersistentSession { store, generation }) {
                report(Change::SessionBegan {
                    client,
                    store,
                    generation,
                });
            }
        }
        if self.version != older.version {
            report(Change::Version {
                version: self.version,
            });
        }
    }
}

impl Member {
    fn changes_since(&self, older: Option<&Member>, report: &mut impl FnMut(Change)) {
        let (node, store, epoch) = (self.node.id, self.store, self.epoch);
        let (before, status) = match older {
            Some(older) => (older.epoch, older.status),
            None => {
                report(Change::Joined { node, store });
                (Default::default(), MemberStatus::Down)
            }
        };
        if (before, status) == (epoch, self.status) {
            return;
        }
        if status != MemberStatus::Down && (before != epoch || self.status == MemberStatus::Down) {
            report(Change::Down {
                node,
                epoch: before,
            });
        }
        if before != epoch && self.status != MemberStatus::Down {
            report(Change::Up { node, epoch });
        }
        if self.status == MemberStatus::Ready {
            report(Change::Ready { node });
        }
    }
}

impl SessionStore {
    fn report_removed(&self, store: StoreId, report: &mut impl FnMut(Change)) {
        self.report_removal_of_clean_session_routes(store, report);
        report(Change::StoreRemoved {
            store,
            routes: self.persistent_routes.clone(),
        });
    }

    fn report_removal_of_clean_session_routes(
        &self,
        store: StoreId,
        report: &mut impl FnMut(Change),
    ) {
        if !self.clean_routes.is_empty() {
            report(Change::CleanRoutesRemoved {
                store,
                incarnation: self.incarnation,
                routes: self.clean_routes.clone(),
            });
        }
    }

    fn changes_since(
        &self,
        store: StoreId,
        older: Option<&SessionStore>,
        report: &mut impl FnMut(Change),
    ) {
        let assignment = |store: &SessionStore| (store.owner, store.followers.clone());
        if older.map(assignment) != Some(assignment(self)) {
            report(Change::StoreAssigned { store });
        }
        let new = SessionStore::new(self.owner);
        let older = older.unwrap_or(&new);
        if self.retained != older.retained {
            let state = self.retained;
            report(Change::Retained { store, state });
        }
        let has_incarnation_ended =
            self.clean_routes.is_empty() || self.incarnation != older.incarnation;
        if has_incarnation_ended {
            older.report_removal_of_clean_session_routes(store, report);
        }
        let before = |filter: &str| Interest {
            clean: older
                .clean_routes
                .get(filter)
                .filter(|_| !has_incarnation_ended),
            persistent: older.persistent_routes.get(filter),
        };
        let current = self.topic_filter_interests().map(|(filter, _)| filter);
        let former = older.topic_filter_interests().map(|(filter, _)| filter);
        let former = former.filter(|filter| self.interest(filter) == Interest::default());
        for filter in current.chain(former) {
            let interest = self.interest(filter);
            if interest != before(filter) {
                report(Change::Route {
                    store,
                    filter: filter.into(),
                    interest,
                });
            }
        }
    }
}
