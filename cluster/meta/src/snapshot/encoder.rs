//! Turns a cluster state into the chunks of a snapshot.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::{FORMAT, Item};
use crate::ids::StoreId;
use crate::route_name::RouteName;
use crate::state::ClusterState;
use crate::state::routes::Interest;
use crate::state::stores::SessionStore;
use crate::wire::Wire;

/// Size in bytes at which a chunk of a snapshot is complete.
const CHUNK_BYTES: usize = 64 * 1024;

/// Number of entries of the catalog that are encoded together. They have at most 256 KiB.
const ITEMS_PER_RUN: usize = 64;

impl ClusterState {
    /// Encodes the state as chunks of about 64 KiB, always below 1 MiB, for [`SnapshotDecoder`](crate::SnapshotDecoder).
    /// Sessions, routes and the catalog are only encoded when their chunks are taken. Later changes of the state don't
    /// affect the chunks.
    ///
    /// Before the first log entry is applied, the state has no chunks.
    pub fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let entries = self.access.document.entries.clone();
        let starts = (0..entries.len()).step_by(ITEMS_PER_RUN);
        let catalog = starts.map(move |start| {
            let rows = entries.range(start..start + ITEMS_PER_RUN);
            encode_run(rows.map(|(key, value)| Item::AccessEntry {
                key: key.into(),
                value: value.into(),
            }))
        });
        let before = encode_runs(self.items_before_catalog());
        let after = encode_runs(self.items_after_catalog());
        let mut runs = before.chain(catalog).chain(after).peekable();
        (0u64..).map_while(move |number| {
            runs.peek()?;
            let mut chunk = vec![FORMAT];
            number.put(&mut chunk);
            while let Some(run) = runs.next_if(|_| chunk.len() < CHUNK_BYTES) {
                chunk.extend(run);
            }
            Some(chunk)
        })
    }

    /// Returns the first items of a snapshot, whose number doesn't depend on the number of clients.
    fn membership_items(&self) -> Vec<Item> {
        let head = self.cluster.map(|cluster| Item::Head {
            index: self.last_applied,
            cluster,
            version: self.version,
            voters: self.voters,
            last_store_id: self.stores.last_id,
        });
        let members = self.members().cloned();
        let removed = self.members.removed.iter().copied();
        let leaving = self.members.leaving.iter().copied();
        let outdated = self.members.with_outdated_copy.iter().copied();
        let failovers = self.members.failover_parents.iter();
        let leases = self.members.leases_ms.iter();
        head.into_iter()
            .chain(self.has_explicit_voters.then_some(Item::ExplicitVoters))
            .chain(members.map(|member| Item::Member { member }))
            .chain(removed.map(|node| Item::Removed { node }))
            .chain(leaving.map(|node| Item::Leaving { node }))
            .chain(outdated.map(|node| Item::OutdatedOwnCopy { node }))
            .chain(failovers.map(|(&node, &parent)| Item::Failover { node, parent }))
            .chain(leases.map(|(&node, &lease_ms)| Item::Lease { node, lease_ms }))
            .chain(
                self.tokens()
                    .map(|(token, expires)| Item::Token { token, expires }),
            )
            .collect()
    }

    fn items_before_catalog(&self) -> impl Iterator<Item = Item> + use<> {
        let stores = self.stores.by_id.clone().into_iter();
        let sessions = self.sessions.by_client.clone().into_rows();
        let ended = self.sessions.ended.clone().into_rows();
        let copies = self.sessions.copies.clone().into_rows();
        let version = self.access.document.version;
        let importer = self.access.importer;
        let has_catalog = version > 0 || importer.is_some();
        self.membership_items()
            .into_iter()
            .chain(stores.flat_map(|(id, store)| store.into_items(id)))
            .chain(sessions.map(|(client, session)| Item::Session { client, session }))
            .chain(ended.map(|((store, client), ())| Item::Ended { store, client }))
            .chain(copies.map(|((store, client), ())| Item::Copy { store, client }))
            .chain(has_catalog.then_some(Item::Access { version, importer }))
    }

    fn items_after_catalog(&self) -> impl Iterator<Item = Item> + use<> {
        let staged = self.access.staged.clone().into_iter().flat_map(|staged| {
            let node = staged.node;
            let entries = cloned_rows(staged.entries);
            entries.map(move |(key, value)| Item::StagedAccessEntry { node, key, value })
        });
        let names = Vec::from_iter(self.stream_names.iter().copied());
        let names = names.into_iter().map(|name| Item::StreamName { name });
        let filters = cloned_rows(self.sessions.durable_filters.clone());
        let filters = filters.map(|(client, filters)| Item::DurableFilters { client, filters });
        staged
            .chain(names)
            .chain(filters)
            .chain(self.cluster.map(|_| Item::End))
    }
}

/// Returns the rows of a shared map, and copies each one only when it is taken.
fn cloned_rows<K: Ord + Clone, V: Clone>(map: Arc<BTreeMap<K, V>>) -> impl Iterator<Item = (K, V)> {
    let mut start: Bound<K> = Bound::Unbounded;
    std::iter::from_fn(move || {
        let (key, value) = map
            .range::<K, _>((start.as_ref(), Bound::Unbounded))
            .next()?;
        start = Bound::Excluded(key.clone());
        Some((key.clone(), value.clone()))
    })
}

/// Encodes items as runs of about [`CHUNK_BYTES`], each one only when it is taken.
fn encode_runs(mut items: impl Iterator<Item = Item>) -> impl Iterator<Item = Vec<u8>> {
    std::iter::from_fn(move || {
        let mut run = encode_run([items.next()?]);
        while run.len() < CHUNK_BYTES
            && let Some(item) = items.next()
        {
            item.put(&mut run);
        }
        Some(run)
    })
}

fn encode_run(items: impl IntoIterator<Item = Item>) -> Vec<u8> {
    let mut run = Vec::new();
    for item in items {
        item.put(&mut run);
    }
    run
}

impl SessionStore {
    fn into_items(self, store: StoreId) -> impl Iterator<Item = Item> {
        let item = Item::Store {
            store,
            owner: self.owner,
            follower: self.followers.first().copied(),
            incarnation: self.incarnation,
            retained: self.retained,
        };
        let has_more =
            self.followers.len() > 1 || !self.outdated.is_empty() || !self.placement.is_empty();
        let replicas = has_more.then(|| Item::Replicas {
            store,
            followers: self.followers.clone(),
            outdated: self.outdated.clone(),
            placement: self.placement.clone(),
        });
        let route = move |name: Box<str>, clean, persistent| {
            let interest = Interest { clean, persistent };
            let RouteName { filter, partition } = RouteName::parse(&name);
            if let Some(partition) = partition {
                return Item::PartitionRoute {
                    store,
                    partition: partition.into(),
                    filter: filter.into(),
                    interest,
                };
            }
            Item::Route {
                store,
                filter: name,
                interest,
            }
        };
        let clean = self.clean_routes.into_filters();
        let persistent = self.persistent_routes.into_filters();
        std::iter::once(item)
            .chain(replicas)
            .chain(
                self.wanted_copies
                    .map(|count| Item::WantedCopies { store, count }),
            )
            .chain(clean.map(move |(filter, qos)| route(filter, Some(qos), None)))
            .chain(persistent.map(move |(filter, qos)| route(filter, None, Some(qos))))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::num::NonZeroU64;

    use super::*;
    use crate::ids::{ClientHash, Generation, NodeId};
    use crate::state::session_table::PersistentSession;

    const STORE: StoreId = StoreId::new(1).expect("a valid ID");

    /// Adds a device to each table, and returns its route, session, ended session, copy and durable filters as items.
    fn add_device(state: &mut ClusterState, number: u64) -> [Item; 5] {
        let store = STORE;
        let client = ClientHash(u128::from(number).to_be_bytes());
        let generation = Generation(number);
        let session = PersistentSession { store, generation };
        let filter: Box<str> = format!("devices/{number}").into();
        let stored = state.stores.by_id.get_mut(&store).expect("a store");
        stored.persistent_routes.set(&filter, Some(1));
        state.sessions.by_client.insert(client, session);
        state.sessions.ended.insert((store, client), ());
        state.sessions.copies.insert((store, client), ());
        state.sessions.set_durable_filters(client, vec![number]);
        let interest = Interest {
            clean: None,
            persistent: Some(1),
        };
        [
            Item::Route {
                store,
                filter,
                interest,
            },
            Item::Session { client, session },
            Item::Ended { store, client },
            Item::Copy { store, client },
            Item::DurableFilters {
                client,
                filters: vec![number],
            },
        ]
    }

    #[test]
    fn changes_between_chunks_do_not_affect_a_snapshot() {
        let mut state = ClusterState::default();
        let store = SessionStore::new(NodeId(NonZeroU64::MIN));
        let mut item_bytes = encode_run(store.clone().into_items(STORE)).len();
        state.stores.by_id.insert(STORE, store);
        for number in 0..5_000 {
            item_bytes += encode_run(add_device(&mut state, 2 * number)).len();
        }
        let expected = Vec::from_iter(state.snapshot());
        assert!(expected.len() > 5);
        // Each chunk starts with the format and its number.
        let bytes: usize = expected.iter().map(|chunk| chunk.len() - 2).sum();
        assert_eq!(bytes, item_bytes);

        let mut chunks = Vec::new();
        for chunk in state.snapshot() {
            for number in (0..5_000).step_by(50) {
                add_device(&mut state, 2 * (number + chunks.len() as u64) + 1);
            }
            chunks.push(chunk);
        }
        assert!(chunks == expected);
    }

    #[test]
    fn a_run_takes_only_its_own_items() {
        let taken = Cell::new(0);
        let items = (0..10 * CHUNK_BYTES).map(|_| {
            taken.set(taken.get() + 1);
            Item::End
        });
        let mut runs = encode_runs(items);
        assert_eq!(taken.get(), 0);
        assert_eq!(runs.next().map(|run| run.len()), Some(CHUNK_BYTES));
        assert_eq!(taken.get(), CHUNK_BYTES);
    }
}
