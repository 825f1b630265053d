//! Continuation of a connection by another server, without a new handshake.

use std::num::NonZeroU16;

use crate::{Outbound, Server};

impl Server {
    /// Returns the messages that the client hasn't fully acknowledged.
    pub fn inflight(&self) -> &Outbound {
        &self.outbound
    }

    /// Returns the topic aliases that the client has set.
    pub fn client_aliases(&self) -> impl Iterator<Item = (u16, &str)> {
        let count = self
            .incoming_aliases
            .as_ref()
            .map_or(0, |_| self.options.topic_alias_maximum);
        (1..=count)
            .filter_map(|alias| Some((alias, self.topic_of_alias(NonZeroU16::new(alias)?, true)?)))
    }

    /// Continues a connection that another server has accepted. Call it instead of [`Server::resume`], with the other
    /// server's [`Server::client_aliases`]. The aliases that the other server has set aren't needed, because a sender
    /// may redefine an alias.
    pub fn continue_connection<'a>(&mut self, aliases: impl IntoIterator<Item = (u16, &'a str)>) {
        self.outbound.mark_inflight_as_already_sent();
        for (alias, topic) in aliases {
            if let Some(alias) = NonZeroU16::new(alias) {
                // An empty topic is refused, and leaves the alias unset.
                let _ =
                    self.incoming_aliases
                        .get_or_insert_default()
                        .resolve(alias, topic, u16::MAX);
            }
        }
    }
}
