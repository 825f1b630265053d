//! Listeners of a new configuration before they replace the running ones.

use std::sync::Arc;

use dunlin_config::ListenerConfig;
use dunlin_connection::ListenerContext;

use crate::acceptor::{AcceptLimits, AcceptorState};
use crate::error::ListenerError;
use crate::running::{BoundListener, RunningListener, SocketPlan};

/// The listeners of a new configuration, checked and ready to be applied, in the order of the configuration.
pub struct StagedListeners {
    /// New and kept listeners.
    pub next: Vec<StagedListener>,
    /// Limits for new connections.
    pub limits: AcceptLimits,
}

/// A listener of a new configuration.
pub enum StagedListener {
    /// The running listener with this index is kept and reconfigured.
    Keep(usize, ListenerConfig, Vec<SocketPlan>),
    /// A new listener whose sockets are bound.
    Bound(BoundListener),
    /// A new listener that needs the port of a listener that will be closed.
    Deferred(ListenerConfig, Vec<SocketPlan>),
}

impl StagedListeners {
    /// Returns the settings that the connections of each listener will share.
    pub fn contexts(&self) -> Vec<Arc<ListenerContext>> {
        let context = |next: &StagedListener| match next {
            StagedListener::Keep(_, _, plans) | StagedListener::Deferred(_, plans) => {
                Some(plans.first()?.1.clone())
            }
            StagedListener::Bound(bound) => bound.context(),
        };
        self.next.iter().filter_map(context).collect()
    }

    /// Whether the running listener with this index will be closed, and another listener of the new configuration needs
    /// its port.
    pub fn must_release_port(&self, index: usize, running: &RunningListener) -> bool {
        let stays =
            |next: &StagedListener| matches!(next, StagedListener::Keep(its, ..) if *its == index);
        let waits = |next: &StagedListener| match next {
            StagedListener::Deferred(listener, _) => running.has_port_of(listener),
            _ => false,
        };
        !self.next.iter().any(stays) && self.next.iter().any(waits)
    }

    /// Whether a listener waits for the port of a running one.
    pub fn is_waiting_for_ports(&self) -> bool {
        let mut next = self.next.iter();
        next.any(|next| matches!(next, StagedListener::Deferred(..)))
    }

    /// Binds the listeners whose ports have been released.
    ///
    /// # Errors
    /// A listener cannot be bound.
    pub fn bind_deferred(&mut self, shared: &AcceptorState) -> Result<(), ListenerError> {
        // Collect the bound sockets first, so that an error closes all of them.
        let mut bound = Vec::new();
        for (index, next) in self.next.iter().enumerate() {
            if let StagedListener::Deferred(listener, socket_plans) = next {
                bound.push((
                    index,
                    BoundListener::bind(listener, socket_plans.clone(), shared)?,
                ));
            }
        }
        for (index, bound) in bound {
            self.next[index] = StagedListener::Bound(bound);
        }
        Ok(())
    }
}

/// Returns for each new listener the index of the running listener whose sockets it keeps: the one with the same
/// TCP or UDP address. If several have the same address with port 0, the name decides, then the order.
pub fn match_listeners(before: &[&ListenerConfig], next: &[ListenerConfig]) -> Vec<Option<usize>> {
    let mut free: Vec<_> = (0..before.len()).collect();
    let mut kept = |listener: &ListenerConfig| {
        let same = |index: &usize| {
            let other = before[*index];
            (&other.address, other.ipv6_only) == (&listener.address, listener.ipv6_only)
                && other.is_quic() == listener.is_quic()
        };
        let has_other_name = |index: &usize| before[*index].name != listener.name;
        let candidates = free.iter().copied().filter(same);
        let index = candidates.min_by_key(has_other_name)?;
        free.retain(|other| *other != index);
        Some(index)
    };
    next.iter().map(&mut kept).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16, name: &str) -> ListenerConfig {
        ListenerConfig {
            address: dunlin_config::ListenAddress::Socket(([127, 0, 0, 1], port).into()),
            name: name.to_owned(),
            ..ListenerConfig::default()
        }
    }

    fn pairs(before: &[ListenerConfig], next: &[ListenerConfig]) -> Vec<Option<usize>> {
        match_listeners(&before.iter().collect::<Vec<_>>(), next)
    }

    #[test]
    fn a_listener_is_known_by_its_address() {
        let before = [at(1, ""), at(2, "two"), at(4, "")];
        let next = [at(4, "new name"), at(2, ""), at(3, "")];
        assert_eq!(pairs(&before, &next), [Some(2), Some(1), None]);
        let only_ipv6 = ListenerConfig {
            ipv6_only: true,
            ..at(1, "")
        };
        assert_eq!(pairs(&before, &[only_ipv6]), [None]);
    }

    #[test]
    fn listeners_whose_ports_the_system_chose_are_known_by_name_and_order() {
        let before = [at(0, "a"), at(0, "b"), at(0, ""), at(0, "")];
        let next = [at(0, "b"), at(0, "a"), at(0, ""), at(0, "")];
        assert_eq!(pairs(&before, &next), [Some(1), Some(0), Some(2), Some(3)]);
        assert_eq!(pairs(&before, &next[..1]), [Some(1)]);
        assert_eq!(pairs(&before[..1], &next[2..]), [Some(0), None]);
    }
}
