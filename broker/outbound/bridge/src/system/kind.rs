//! Kinds of remote systems, and the log messages that all kinds have in common.

use std::fmt;
use std::time::Duration;

use super::blocking::BlockingMessage;

/// Re-export of `tracing` for the code that [`kind!`](crate::kind) generates.
#[doc(hidden)]
pub use tracing;

/// A kind of remote system, such as `webhook`. Created with the macro [`kind!`](crate::kind).
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// Name of the kind in log and error messages.
    pub name: &'static str,
    /// Logs an event of the remote system with this name.
    pub log: fn(&str, &LogEvent<'_>),
}

/// Event that all kinds of remote systems log in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEvent<'e> {
    /// The local broker has accepted the connection of the remote system.
    LocalConnected {
        /// Whether the broker has resumed the session.
        resumed: bool,
    },
    /// The connection to the local broker failed or was lost.
    LocalDisconnected {
        /// Description of why the connection failed or was lost.
        error: &'e str,
    },
    /// The local broker has refused a subscription.
    SubscriptionRefused {
        /// Topic filter of the subscription.
        topic: &'e str,
        /// Name of the reason code.
        reason: &'e str,
    },
    /// The remote system has accepted a batch of messages, or all directions of a connector work, for the first time or
    /// after a failure.
    Delivering {
        /// Address of the remote system, without secrets.
        server: &'e str,
    },
    /// The remote system has not accepted a batch of messages, which is sent again later.
    DeliveryFailed {
        /// Address of the remote system, without secrets.
        server: &'e str,
        /// Description of why the remote system has not accepted the batch.
        error: &'e str,
        /// Time until the next attempt.
        pause: Duration,
        /// First message of the failed batch, which holds up all later messages while the batch is retried. `None` if
        /// no message can be the cause, for example because the remote system is unreachable.
        blocking: Option<&'e BlockingMessage>,
    },
    /// A message is skipped, because its destination rejects it permanently or it can't be processed.
    MessageSkipped {
        /// Topic of the message.
        topic: &'e str,
        /// Description of why the message is skipped.
        reason: &'e str,
        /// Topic on which the message is published instead, if any.
        dead_letter_topic: Option<&'e str>,
        /// Whether the broker stores the message, unless a stored session takes it from `dead_letter_topic`.
        is_kept: bool,
    },
    /// A dead letter cannot be stored, so its message stays at its source and holds up later ones.
    DeadLetterWaits {
        /// Description of why the dead letter cannot be stored.
        reason: &'e str,
    },
    /// A skipped message cannot be published on the dead-letter topic.
    DeadLetterNotPublished {
        /// Topic of the skipped message.
        topic: &'e str,
        /// Description of why the dead letter cannot be published.
        reason: &'e str,
        /// Whether the broker stores the message instead.
        is_kept: bool,
    },
    /// QoS 0 messages were dropped, because they are only kept in memory and too many are waiting.
    Qos0Dropped {
        /// Number of QoS 0 messages that were dropped since the previous `Qos0Dropped` event.
        messages: u64,
    },
    /// Log lines about skipped messages were left out, because there were too many.
    LinesSuppressed {
        /// Number of log lines that were left out.
        lines: u64,
    },
    /// The plugin that maps messages has failed, and is called again later.
    MapperFailed {
        /// Description of how the plugin has failed.
        fault: &'e str,
    },
    /// The remote system has closed its connections, because it was told to stop or has given up.
    Stopped,
}

/// Creates a [`Kind`]. Its log messages contain the name of the remote system in a field that is called like the kind,
/// for example `webhook="app"`.
#[macro_export]
macro_rules! kind {
    ($kind:ident) => {
        $crate::Kind {
            name: stringify!($kind),
            log: |name, event| {
                use $crate::LogEvent;
                use $crate::tracing::{info, warn};
                const KIND: &str = stringify!($kind);
                match *event {
                    LogEvent::LocalConnected { resumed } => {
                        info!($kind = name, resumed, "{KIND} connected to the local broker");
                    }
                    LogEvent::LocalDisconnected { error } => {
                        warn!($kind = name, error, "{KIND} has no connection to the local broker, retrying");
                    }
                    LogEvent::SubscriptionRefused { topic, reason } => warn!(
                        $kind = name,
                        topic,
                        reason,
                        "local broker refused a subscription of the {KIND}, so messages on this topic are not forwarded to the remote system: check the reason and the local access rules"
                    ),
                    LogEvent::Delivering { server } => {
                        info!($kind = name, server, "{KIND} delivers messages, for the first time or after a failure");
                    }
                    LogEvent::DeliveryFailed { server, error, pause, blocking } => warn!(
                        $kind = name,
                        server,
                        error,
                        ?pause,
                        topic = blocking.map(|it| it.topic.as_str()),
                        message_id = blocking.and_then(|it| it.id.as_deref()),
                        timestamp = blocking.and_then(|it| it.timestamp),
                        messages = blocking.map(|it| it.messages),
                        "{KIND} request failed, retrying"
                    ),
                    LogEvent::MessageSkipped { topic, reason, dead_letter_topic, is_kept: true } => {
                        warn!($kind = name, topic, reason, dead_letter_topic, "{KIND} skipped a message that cannot be delivered, and keeps it as a dead letter unless a persistent session takes it from dead_letter_topic: see `dunlin bridges --dead-letters {}`", name);
                    }
                    LogEvent::MessageSkipped { topic, reason, dead_letter_topic, is_kept: false } => {
                        warn!($kind = name, topic, reason, dead_letter_topic, "{KIND} skipped a message that cannot be delivered and won't retry it: the message goes to dead_letter_topic if one is set, and is lost otherwise");
                    }
                    LogEvent::DeadLetterWaits { reason } => {
                        warn!($kind = name, reason, "{KIND} cannot store a dead letter, so later messages wait: if the disk is full, raise limits.disk, or retry or discard what `dunlin bridges --dead-letters {}` lists", name);
                    }
                    LogEvent::DeadLetterNotPublished { topic, reason, is_kept: true } => {
                        warn!($kind = name, topic, reason, "{KIND} cannot publish a dead letter, storing it instead");
                    }
                    LogEvent::DeadLetterNotPublished { topic, reason, is_kept: false } => {
                        warn!($kind = name, topic, reason, "{KIND} cannot publish a dead letter, dropping it");
                    }
                    LogEvent::Qos0Dropped { messages } => warn!(
                        $kind = name,
                        messages,
                        "{KIND} dropped QoS 0 messages, because too many are waiting in memory for delivery: check whether the destination is slow or unreachable"
                    ),
                    LogEvent::LinesSuppressed { lines } => {
                        warn!($kind = name, lines, "{KIND} skipped too many undeliverable messages to log each one: the field `lines` counts the omitted log lines");
                    }
                    LogEvent::MapperFailed { fault } => warn!(
                        $kind = name,
                        fault,
                        "the plugin that maps messages of a bridge or webhook failed, keeping the messages in the queue and retrying"
                    ),
                    LogEvent::Stopped => info!($kind = name, "{KIND} stopped"),
                }
            },
        }
    };
}

/// Kind and name of a remote system, such as `webhook app`.
#[derive(Clone, Debug)]
pub struct SystemId {
    kind: Kind,
    name: String,
}

impl SystemId {
    /// Creates the ID of a remote system. Names are unique among all kinds.
    pub fn new(kind: Kind, name: &str) -> Self {
        SystemId {
            kind,
            name: name.to_owned(),
        }
    }

    /// Returns the kind of the remote system.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the name of the remote system in the configuration.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn log(&self, event: &LogEvent<'_>) {
        (self.kind.log)(&self.name, event);
    }
}

impl fmt::Display for SystemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name, self.name)
    }
}
