//! Changes between two cluster states, computed without the log entries between them.

use crate::changes::Change;
use crate::ids::StoreId;
use crate::join::join;
use crate::state::ClusterState;
use crate::state::members::{Member, MemberStatus};
use crate::state::routes::Interest;
use crate::state::stores::SessionStore;

impl ClusterState {
    /// Reports the changes that lead from an older cluster state to this one, without changes that were undone in the
    /// meantime. Used when a node receives a [snapshot](ClusterState::snapshot) because the log no longer has the
    /// entries that the node missed. If `older` is `ClusterState::default()`, reports all members and session stores.
    ///
    /// Reports neither [`Change::Route`] nor [`Change::SessionBegan`], of which a starting node would get millions. After
    /// these changes, apply [`route_changes_since`](Self::route_changes_since), and take the new sessions from
    /// [`session_table`](Self::session_table).
    pub fn changes_since(&self, older: &ClusterState, mut report: impl FnMut(Change)) {
        for (client, before, now) in join(older.sessions(), self.sessions()) {
            if let Some(session) = before
                && before != now
            {
                report(Change::SessionEnded { client, session });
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
        if self.version != older.version {
            report(Change::Version {
                version: self.version,
            });
        }
    }

    /// Reports each topic filter in which a session store has another interest than in the older state, or than after
    /// the [changes since](Self::changes_since) that state. The arguments of `report` are the store, the filter, the
    /// interest in the older state, and the interest in this one.
    pub fn route_changes_since(
        &self,
        older: &ClusterState,
        mut report: impl FnMut(StoreId, &str, Interest, Interest),
    ) {
        for (id, store) in self.stores() {
            store.route_changes_since(id, older.store(id), &mut report);
        }
        for (id, store) in older.stores().filter(|(id, _)| self.store(*id).is_none()) {
            for (filter, before) in store.topic_filter_interests() {
                report(id, filter, before, Interest::default());
            }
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
        if self.has_incarnation_ended(older) {
            older.report_removal_of_clean_session_routes(store, report);
        }
    }

    /// Returns whether all clean sessions that the store had in an older state have ended.
    fn has_incarnation_ended(&self, older: &SessionStore) -> bool {
        self.clean_routes.is_empty() || self.incarnation != older.incarnation
    }

    fn route_changes_since(
        &self,
        store: StoreId,
        older: Option<&SessionStore>,
        report: &mut impl FnMut(StoreId, &str, Interest, Interest),
    ) {
        let new = SessionStore::new(self.owner);
        let older = older.unwrap_or(&new);
        let has_incarnation_ended = self.has_incarnation_ended(older);
        for (key, before, now) in join(older.sorted_interests(), self.sorted_interests()) {
            let before = before.unwrap_or_default();
            let now = now.unwrap_or_default();
            if before != now || (has_incarnation_ended && now.clean.is_some()) {
                report(store, key.filter, before, now);
            }
        }
    }
}
