//! Turns a cluster state into the chunks of a snapshot.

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
    /// Encodes the state as chunks of about 64 KiB, always below 1 MiB, for [`SnapshotDecoder`](crate::SnapshotDecoder). The catalog, which can
    /// be much larger than the rest, is only encoded when its chunks are taken.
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
        let mut runs = before.into_iter().chain(catalog).chain(after).peekable();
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

    fn items_before_catalog(&self) -> impl Iterator<Item = Item> {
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
        let stores = self.stores();
        let ended = self.sessions.ended.iter().map(|(key, ())| *key);
        let copies = self.sessions.copies.iter().map(|(key, ())| *key);
        let version = self.access.document.version;
        let importer = self.access.importer;
        let has_catalog = version > 0 || importer.is_some();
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
            .chain(stores.flat_map(|(id, store)| store.items(id)))
            .chain(
                self.sessions()
                    .map(|(client, session)| Item::Session { client, session }),
            )
            .chain(ended.map(|(store, client)| Item::Ended { store, client }))
            .chain(copies.map(|(store, client)| Item::Copy { store, client }))
            .chain(has_catalog.then_some(Item::Access { version, importer }))
    }

    fn items_after_catalog(&self) -> impl Iterator<Item = Item> {
        let staged = self.access.staged.iter().flat_map(|staged| {
            let entries = staged.entries.iter();
            entries.map(|(key, value)| Item::StagedAccessEntry {
                node: staged.node,
                key: key.clone(),
                value: value.clone(),
            })
        });
        let names = self
            .stream_names
            .iter()
            .map(|&name| Item::StreamName { name });
        let filters = self.sessions.durable_filters.iter();
        let filters = filters.map(|(&client, filters)| Item::DurableFilters {
            client,
            filters: filters.clone(),
        });
        staged
            .chain(names)
            .chain(filters)
            .chain(self.cluster.map(|_| Item::End))
    }
}

fn encode_runs(items: impl Iterator<Item = Item>) -> Vec<Vec<u8>> {
    let mut runs = Vec::<Vec<u8>>::new();
    for item in items {
        match runs.last_mut().filter(|run| run.len() < CHUNK_BYTES) {
            Some(run) => item.put(run),
            None => runs.push(encode_run([item])),
        }
    }
    runs
}

fn encode_run(items: impl IntoIterator<Item = Item>) -> Vec<u8> {
    let mut run = Vec::new();
    for item in items {
        item.put(&mut run);
    }
    run
}

impl SessionStore {
    fn items(&self, store: StoreId) -> impl Iterator<Item = Item> {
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
        let route = move |name: &str, clean, persistent| {
            let name = RouteName::parse(name);
            let filter = name.filter.into();
            let interest = Interest { clean, persistent };
            match name.partition.map(Box::from) {
                Some(partition) => Item::PartitionRoute {
                    store,
                    partition,
                    filter,
                    interest,
                },
                None => Item::Route {
                    store,
                    filter,
                    interest,
                },
            }
        };
        let clean = self.clean_routes.iter();
        let persistent = self.persistent_routes.iter();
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
