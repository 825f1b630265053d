//! Shares the filters and the locations of sessions between the processes of a machine.
//!
//! One process [writes](ClusterState::write_image) these tables into an *image*, which all processes map. Each then keeps
//! only the rows in which its own state differs from the image. No state changes its content, so the processes needn't
//! have applied the same entries, and an outdated image only costs memory.

use std::collections::BTreeMap;
use std::io::{self, Write};

use bytes::{Buf, Bytes};

use crate::ids::StoreId;
use crate::state::ClusterState;
use crate::state::frozen::{FrozenFilters, FrozenSessions};
use crate::state::routes::Routes;
use crate::state::session_table::SessionTable;
use crate::wire::DecodeError;

/// Tables of a cluster state that refer to an image, for [`ClusterState::adopt`]. Dropping this value frees the tables
/// that they have replaced, which takes time.
pub struct RebasedTables {
    earlier: ClusterState,
    sessions: SessionTable,
    /// Routes of the clean and the persistent sessions of each store.
    routes: BTreeMap<StoreId, [Routes; 2]>,
}

impl ClusterState {
    /// Returns the number of sessions and filters that an image would have.
    pub fn image_rows(&self) -> usize {
        let filters = self.stores().map(|(_, store)| store.topic_filter_count());
        self.session_table().len() + filters.sum::<usize>()
    }

    /// Returns the number of sessions and filters that this state stores itself, because no image has them as they are.
    pub fn private_rows(&self) -> usize {
        let stores = self.stores().map(|(_, store)| store);
        let routes = stores.flat_map(|store| [&store.clean_routes, &store.persistent_routes]);
        self.session_table().private_rows() + routes.map(Routes::private_rows).sum::<usize>()
    }

    /// Writes an image for [`ClusterState::rebase`], in many small writes.
    pub fn write_image(&self, out: &mut impl Write) -> io::Result<()> {
        let sessions = self.sessions();
        let sessions =
            sessions.map(|(client, session)| (client, session.store, session.generation));
        FrozenSessions::write(self.session_table().len(), sessions, out)?;
        for (id, store) in self.stores() {
            out.write_all(&id.get().to_le_bytes())?;
            for routes in [&store.clean_routes, &store.persistent_routes] {
                FrozenFilters::write(routes.len(), || routes.rows(), out)?;
            }
        }
        Ok(())
    }

    /// Returns the tables of this state as differences from an image. Without an image, the tables contain all their rows
    /// again. Visits all rows, so call it on a clone of the state, in the background.
    ///
    /// # Errors
    /// The image is truncated.
    pub fn rebase(&self, image: Option<Bytes>) -> Result<RebasedTables, DecodeError> {
        let mut sessions = FrozenSessions::default();
        let mut filters = BTreeMap::new();
        if let Some(mut image) = image {
            sessions = FrozenSessions::take(&mut image)?;
            while let Ok(store) = image.try_get_u16_le() {
                let clean = FrozenFilters::take(&mut image)?;
                let persistent = FrozenFilters::take(&mut image)?;
                filters.insert(store, (clean, persistent));
            }
        }
        let mut routes = BTreeMap::new();
        for (id, store) in self.stores() {
            let (clean, persistent) = filters.remove(&id.get()).unwrap_or_default();
            let clean = store.clean_routes.rebased(clean);
            let persistent = store.persistent_routes.rebased(persistent);
            routes.insert(id, [clean, persistent]);
        }
        Ok(RebasedTables {
            earlier: self.clone(),
            sessions: self.session_table().rebased(sessions),
            routes,
        })
    }

    /// Continues with tables that [`ClusterState::rebase`] has made from an earlier clone of this state. The content of
    /// the state stays the same. The time depends on the changes since that clone.
    pub fn adopt(&mut self, tables: &RebasedTables) {
        let sessions = &mut self.sessions.by_client;
        sessions.adopt(tables.earlier.session_table(), &tables.sessions);
        for (id, store) in &mut self.stores.by_id {
            if let Some(earlier) = tables.earlier.store(*id)
                && let Some([clean, persistent]) = tables.routes.get(id)
            {
                store.clean_routes.adopt(&earlier.clean_routes, clean);
                let routes = &mut store.persistent_routes;
                routes.adopt(&earlier.persistent_routes, persistent);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use proptest::prelude::*;

    use super::*;
    use crate::hash::mix;
    use crate::ids::{ClientHash, Generation, NodeId};
    use crate::state::routes::Interest;
    use crate::state::session_table::PersistentSession;
    use crate::state::stores::SessionStore;

    fn store(number: u16) -> StoreId {
        StoreId::new(1 + number % 2).unwrap()
    }

    fn client(device: u16) -> ClientHash {
        ClientHash(u128::from(mix(device.into())).to_le_bytes())
    }

    /// Returns a state with two stores, and a session and a filter for each device.
    fn fleet(devices: u16) -> ClusterState {
        let mut state = ClusterState::default();
        for id in [store(0), store(1)] {
            let owner = NodeId(NonZeroU64::from(std::num::NonZeroU16::from(id)));
            state.stores.by_id.insert(id, SessionStore::new(owner));
        }
        for device in 0..devices {
            set(&mut state, device, Some(1));
        }
        state
    }

    /// Changes or removes the session and the filter of a device.
    fn set(state: &mut ClusterState, device: u16, qos: Option<u8>) {
        let interest = Interest {
            clean: qos.filter(|qos| *qos == 2),
            persistent: qos,
        };
        let routes = state.stores.get_mut(store(device)).unwrap();
        routes.set_interest(&format!("devices/{device}/é"), interest);
        let session = qos.map(|qos| PersistentSession {
            store: store(device + u16::from(qos)),
            generation: Generation(qos.into()),
        });
        match session {
            Some(session) => state.sessions.by_client.insert(client(device), session),
            None => state.sessions.by_client.remove(client(device)),
        }
    }

    fn image(state: &ClusterState) -> Option<Bytes> {
        let mut image = Vec::new();
        state.write_image(&mut image).unwrap();
        Some(image.into())
    }

    #[test]
    fn a_process_keeps_only_the_rows_that_differ_from_the_image() {
        let shared = image(&fleet(1_000));
        let mut state = fleet(1_001);
        let tables = state.rebase(shared.clone()).unwrap();
        set(&mut state, 7, None);
        state.adopt(&tables);
        assert_eq!((state.image_rows(), state.private_rows()), (2_000, 4));
        set(&mut state, 7, Some(1));
        assert_eq!(state.private_rows(), 2);

        drop(tables);
        let tables = state.rebase(None).unwrap();
        state.adopt(&tables);
        drop(tables);
        assert!(state == fleet(1_001));
        assert!(shared.is_some_and(|image| image.is_unique()));
    }

    #[test]
    fn a_truncated_image_is_refused() {
        let state = fleet(3);
        let image = image(&state).unwrap();
        for length in [0, 9, image.len() - 1] {
            assert!(state.rebase(Some(image.slice(..length))).is_err());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn images_never_change_the_content(
            steps in proptest::collection::vec((0..100u8, 0..700u16, proptest::option::of(0..3u8)), 0..400),
        ) {
            let mut state = fleet(600);
            let mut twin = state.clone();
            let mut shared = None;
            let mut prepared = Vec::new();
            for (action, device, qos) in steps {
                match action {
                    0..2 => shared = image(&state),
                    2 => shared = None,
                    3..6 => prepared.push(state.rebase(shared.clone()).unwrap()),
                    6..9 => prepared.pop().iter().for_each(|tables| state.adopt(tables)),
                    // A snapshot replaces the state.
                    9 => state = twin.clone(),
                    10 => for state in [&mut state, &mut twin] {
                        state.sessions.by_client.retain_stores(|id| *id == store(device));
                        state.stores.get_mut(store(device)).unwrap().end_clean_sessions_and_take_routes();
                    },
                    _ => for state in [&mut state, &mut twin] {
                        set(state, device, qos);
                    },
                }
                prop_assert_eq!(state.session(client(device)), twin.session(client(device)));
                let filter = format!("devices/{device}/é");
                let interest = |state: &ClusterState| state.store(store(device)).unwrap().interest(&filter);
                prop_assert_eq!(interest(&state), interest(&twin));
            }
            prop_assert!(state == twin);
            prop_assert!(state.snapshot().eq(twin.snapshot()));
        }
    }
}
