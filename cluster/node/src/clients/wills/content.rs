//! Messages that are published when a connection ends. A connection has at most one of each kind.

use dunlin_session::Will;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Will Message of the client.
    Will(Will),
    /// Encoded [`PresenceRecord`](dunlin_router::PresenceRecord), from which the disconnect event is made.
    Presence(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Will,
    Presence,
}

impl Content {
    pub fn kind(&self) -> Kind {
        match self {
            Content::Will(_) => Kind::Will,
            Content::Presence(_) => Kind::Presence,
        }
    }
}
