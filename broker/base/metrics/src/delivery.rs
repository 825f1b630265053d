//! Labels of delivery times.

/// Kind of recipient of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecipientKind {
    /// Client that was connected when the message was accepted.
    Subscriber,
    /// Client that has connected after the message was accepted.
    OfflineSession,
    /// Consumer of a declared queue.
    Queue,
    /// Reader of a stream.
    Stream,
    /// Bridge, webhook or connector.
    Bridge,
}

impl RecipientKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [RecipientKind; 5] = [
        RecipientKind::Subscriber,
        RecipientKind::OfflineSession,
        RecipientKind::Queue,
        RecipientKind::Stream,
        RecipientKind::Bridge,
    ];

    /// Returns the value of the label `recipient`.
    pub fn name(self) -> &'static str {
        match self {
            RecipientKind::Subscriber => "subscriber",
            RecipientKind::OfflineSession => "offline_session",
            RecipientKind::Queue => "queue",
            RecipientKind::Stream => "stream",
            RecipientKind::Bridge => "bridge",
        }
    }
}

/// Source and destination of a delivery. Each combination has its own histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryPath {
    /// Whether the message has come from another node.
    pub from_node: bool,
    /// Kind of the message's recipient.
    pub recipient: RecipientKind,
}
