//! Claims of new connections for the session of their client.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dunlin_session::Will;
use tokio::sync::oneshot;

use super::control::Control;
use super::detached::DetachedSession;
use super::directory::{DirectoryEntry, SessionOwner, Shard};
use super::memory_limit::will_bytes;
use super::session::Session;
use super::table::SessionTable;
use crate::memory::MemoryPressure;
use crate::ports::StoreError;

/// Additional memory that a returning client may always use for its new will, even if the memory limit of all sessions
/// is reached.
const SMALL_WILL_BYTES: usize = 4096;

/// Request of an authenticated connection for its client's session, before CONNACK.
#[derive(Clone, Copy)]
pub struct AttachRequest<'a> {
    /// Client ID, not empty. A new session keeps a reference to it instead of a copy.
    pub client_id: &'a Arc<str>,
    /// Whether to discard an existing session.
    pub clean_start: bool,
    /// Seconds that the session outlives the connection; `u32::MAX` means no expiry.
    pub session_expiry: u32,
    /// Will from CONNECT, used to check limits and to count its memory. It is not recorded here: the connection does
    /// this later, in the form that the access rules permit.
    pub will: Option<&'a Will>,
    /// Number of the worker thread that owns the connection.
    pub worker: u16,
    /// Value of [`Router::next_unique_id`](crate::Router::next_unique_id) when CONNECT was received. Of two connections, the
    /// one with the greater number is newer, in whatever order they request the session.
    pub connection_number: u64,
    /// Client that requests the session. `None` if the server itself takes the session.
    pub claimant: Option<&'a dyn Claimant>,
}

/// Client that requests a session, which may belong to another client with the same ID. The session's part of the
/// directory is locked during both calls, so they must not use the router.
pub trait Claimant {
    /// Checks that the client may resume, replace or take over an existing session.
    ///
    /// # Errors
    /// The session belongs to another client, and must stay as it is.
    fn check(&self, session: &Session) -> Result<(), AttachError>;

    /// Records that a new or claimed session belongs to the client.
    fn assign(&self, session: &Session);
}

/// Reason why a connection did not get its session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    /// A newer connection with the same client ID has claimed the session (reason code 0x8E).
    #[error("a newer connection uses the same client ID")]
    Superseded,
    /// The client's old connection did not hand over the session in time and still owns it (reason code 0x89).
    #[error("the client's previous connection has not released the session in time: connect again")]
    Busy,
    /// The new connection would delete a will from the store that other nodes may lack (reason code 0x88).
    #[error(
        "cannot take over the session yet: the will of the client's previous connection has not reached all \
         other nodes; connect again later"
    )]
    UnconfirmedWill,
    /// The session belongs to a client behind another mount point (reason code 0x85).
    #[error(
        "a client on a listener with another mount_point has a session with this client ID: use another ID"
    )]
    OtherMountPoint,
    /// The session belongs to another user (reason code 0x87).
    #[error(
        "the session belongs to another user: use another client ID, delete the session with `dunlin disconnect ID \
         --session`, or set `access.bind_sessions_to_users = false` if user names change with each login"
    )]
    OtherUser,
    /// The maximum number of sessions is reached (reason code 0x97).
    #[error("cannot create a session: limits.sessions is reached")]
    TooManySessions,
    /// Client IDs, topic filters and wills of all sessions have reached their memory limit (reason code 0x97).
    #[error(
        "cannot accept the client: the client IDs, topic filters and wills of all sessions may use only a quarter \
         of limits.memory (at least 64 MiB), which is used up; raise limits.memory or delete unused sessions"
    )]
    SessionBytesExceeded,
    /// Memory is short and the client has no session yet (reason code 0x97).
    #[error(
        "cannot create a new session, because memory is short (limits.memory); existing sessions can still be \
         resumed"
    )]
    ShortOfMemory,
    /// The store accepts no changes at the moment, its backlog stayed too large, or the server shut down while the
    /// connection waited for the store (reason code 0x88).
    #[error("{0}")]
    Store(StoreError),
}

/// Session that a new connection has claimed, by its previous state: newly created, offline, or owned by an older
/// connection that must hand it over.
pub(crate) enum ClaimResult {
    New(Arc<Session>),
    Detached(Arc<Session>, Box<DetachedSession>),
    Owned(Arc<Session>, oneshot::Receiver<Box<DetachedSession>>),
}

impl SessionTable {
    /// Makes the requesting connection the owner of its client's session, and creates the session if there is none.
    pub fn claim(
        &self,
        request: &AttachRequest<'_>,
        pressure: MemoryPressure,
    ) -> Result<ClaimResult, AttachError> {
        let mut shard = self.directory.lock(request.client_id);
        let Some(entry) = shard.entry() else {
            return self
                .create(&mut shard, request, pressure)
                .map(ClaimResult::New);
        };
        if let Some(claimant) = request.claimant {
            claimant.check(&entry.session)?;
        }
        if entry.connection_number > request.connection_number {
            return Err(AttachError::Superseded);
        }
        let will_before = entry.session.will_bytes.load(Ordering::Relaxed) as usize;
        let additional_bytes = will_bytes(request.will).saturating_sub(will_before);
        if additional_bytes > SMALL_WILL_BYTES && !self.memory.has_room(additional_bytes) {
            return Err(AttachError::SessionBytesExceeded);
        }
        entry.connection_number = request.connection_number;
        let session = entry.session.clone();
        if let Some(claimant) = request.claimant {
            claimant.assign(&session);
        }
        match std::mem::replace(&mut entry.owner, SessionOwner::Connection) {
            SessionOwner::Connection => {
                let (sender, receiver) = oneshot::channel();
                session.send_control(Control::TakeOver {
                    new_owner: sender,
                    is_clean_start: request.clean_start,
                });
                Ok(ClaimResult::Owned(session, receiver))
            }
            SessionOwner::Detached(mut detached) => {
                self.directory.unschedule(&mut detached);
                Ok(ClaimResult::Detached(session, detached))
            }
        }
    }

    /// Takes ownership of an offline session and cancels its timer. New connections wait for the session until it is
    /// released.
    pub fn take_ownership_of_offline_session(
        &self,
        client_id: &str,
    ) -> Option<(Arc<Session>, Box<DetachedSession>)> {
        self.take_ownership_of_offline_session_if(client_id, |_| true)
    }

    /// Takes ownership of an offline session like [`SessionTable::take_ownership_of_offline_session`]. Returns `None`
    /// if the session isn't offline, or another session has replaced it.
    pub fn take_ownership_if_offline(&self, session: &Session) -> Option<Box<DetachedSession>> {
        let held = self.take_ownership_of_offline_session_if(&session.client_id, |found| {
            found.id == session.id
        });
        held.map(|(_, detached)| detached)
    }

    fn take_ownership_of_offline_session_if(
        &self,
        client_id: &str,
        is_wanted: impl FnOnce(&Session) -> bool,
    ) -> Option<(Arc<Session>, Box<DetachedSession>)> {
        let mut shard = self.directory.lock(client_id);
        let entry = shard.entry().filter(|entry| is_wanted(&entry.session))?;
        match std::mem::replace(&mut entry.owner, SessionOwner::Connection) {
            SessionOwner::Connection => None,
            SessionOwner::Detached(mut detached) => {
                self.directory.unschedule(&mut detached);
                Some((entry.session.clone(), detached))
            }
        }
    }

    /// Returns whether the limits allow another session, whose client ID, topic filters and will need `bytes`.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.directory.len() < self.maximum_sessions && self.memory.has_room(bytes)
    }

    fn create(
        &self,
        shard: &mut Shard<'_>,
        request: &AttachRequest<'_>,
        pressure: MemoryPressure,
    ) -> Result<Arc<Session>, AttachError> {
        if self.directory.len() >= self.maximum_sessions {
            return Err(AttachError::TooManySessions);
        }
        // Above the memory budget, all new sessions are refused. From 85 % of the budget, only persistent ones are
        // refused, because others free their memory when the client disconnects.
        if pressure >= MemoryPressure::Over
            || pressure == MemoryPressure::High && request.session_expiry > 0
        {
            return Err(AttachError::ShortOfMemory);
        }
        let bytes = request.client_id.len() + will_bytes(request.will);
        if !self.memory.has_room(bytes) {
            return Err(AttachError::SessionBytesExceeded);
        }
        let session = self.new_session(request);
        shard.insert(DirectoryEntry {
            session: session.clone(),
            owner: SessionOwner::Connection,
            connection_number: request.connection_number,
        });
        Ok(session)
    }

    pub fn new_session(&self, request: &AttachRequest<'_>) -> Arc<Session> {
        let session = Session::new(
            self.next_session_id(),
            request.client_id.clone(),
            request.worker,
            self.store.is_durable() && request.session_expiry > 0,
        );
        if let Some(claimant) = request.claimant {
            claimant.assign(&session);
        }
        if request.session_expiry > 0 {
            session.charge_to(&self.tenants);
        } else {
            session.count_clean_queue_towards_tenant_quota(&self.tenants);
        }
        Arc::new(session)
    }
}
