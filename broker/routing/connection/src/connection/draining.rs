//! State of a connection that is closing and still handles the last packets of its client, such as PUBLISH and
//! DISCONNECT.

use crate::close_reason::CloseReason;

/// Maximum number of times that a closing connection reads from its socket to handle the client's remaining packets.
/// That is enough for 6 MiB, the most that a socket buffers with the default settings of Linux. The limit is needed
/// because a client whose session was taken over may keep sending.
const MAX_SOCKET_READS_WHILE_CLOSING: u8 = 100;

/// Set while a connection is closing and the client's remaining packets are handled.
#[derive(Default)]
pub(crate) struct Draining(Option<Box<DrainProgress>>);

struct DrainProgress {
    /// Reason for the close, unless the client's remaining packets contain DISCONNECT or an error.
    reason: CloseReason,
    reads: u8,
}

impl Draining {
    /// Returns whether draining is in progress: the connection is closing, and only handles the client's remaining
    /// packets.
    pub fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether this is the first read since the connection started to close. The first read ignores rate
    /// limits, because the client may have sent DISCONNECT.
    pub fn is_first_read(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.reads <= 1)
    }

    pub fn start(&mut self, reason: CloseReason) {
        self.0 = Some(Box::new(DrainProgress { reason, reads: 0 }));
    }

    /// Counts a read. Returns `false` if the connection may not be read again.
    pub fn try_use_read_allowance(&mut self) -> bool {
        match &mut self.0 {
            Some(state) if state.reads < MAX_SOCKET_READS_WHILE_CLOSING => {
                state.reads += 1;
                true
            }
            _ => false,
        }
    }

    /// Ends the closing state and returns the reason for the close.
    pub fn finish(&mut self) -> CloseReason {
        self.0
            .take()
            .map_or(CloseReason::Closed, |state| state.reason)
    }
}
