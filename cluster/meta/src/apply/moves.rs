//! Rules for moving persistent sessions between stores.

use crate::apply::transition::Transition;
use crate::changes::Change;
use crate::ids::{ClientHash, Generation, NodeId, StoreId};
use crate::refusal::Refusal;
use crate::state::session_table::PersistentSession;

impl Transition<'_> {
    pub fn set_copies(
        &mut self,
        from: NodeId,
        store: StoreId,
        clients: &[ClientHash],
        are_present: bool,
    ) -> Result<(), Refusal> {
        self.state.stores.owned_by(from, store)?;
        for &client in clients {
            let is_original = self
                .state
                .session(client)
                .is_some_and(|it| it.store == store);
            if are_present && !is_original {
                self.state.sessions.copies.insert((store, client), ());
            } else {
                self.state.sessions.copies.remove(&(store, client));
            }
        }
        Ok(())
    }

    pub fn move_sessions(
        &mut self,
        from: NodeId,
        to: StoreId,
        clients: &[ClientHash],
        began_at: u64,
    ) -> Result<(), Refusal> {
        self.state.stores.owned_by(from, to)?;
        // The move is refused if any store has restarted since it began, because such a store knows nothing of the
        // move. That store may have served the session at its old location, deleted the copy at the new location, or
        // sent messages to only one of the two.
        if self
            .state
            .stores()
            .any(|(_, it)| it.incarnation.0 > began_at)
        {
            return Err(Refusal::WrongStatus);
        }
        let session = PersistentSession {
            store: to,
            generation: Generation(self.state.last_applied),
        };
        for &client in clients {
            let Some(before) = self
                .state
                .session(client)
                .filter(|it| it.generation.0 <= began_at)
            else {
                continue;
            };
            let is_served = self.is_served(before.store);
            let sessions = &mut self.state.sessions;
            let left_behind = if is_served {
                &mut sessions.copies
            } else {
                &mut sessions.ended
            };
            left_behind.insert((before.store, client), ());
            sessions.assign(client, session);
            self.made.extend([
                Change::SessionEnded {
                    client,
                    session: before,
                },
                Change::SessionBegan { client, session },
            ]);
        }
        Ok(())
    }
}
