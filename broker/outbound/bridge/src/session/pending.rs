//! Limit for the messages that wait in memory for their destination.

use crate::system::local_broker::LocalBroker;

/// Returns whether a message may be queued behind `queued_bytes` of others. The broker can't free this memory, so
/// a raised `pending_bytes` only applies while memory is sufficient.
pub(crate) fn has_room(
    queued_bytes: usize,
    pending_bytes: usize,
    broker: &dyn LocalBroker,
) -> bool {
    /// The default of `pending_bytes`.
    const MAX_BYTES_UNDER_PRESSURE: usize = 8 << 20;
    queued_bytes <= pending_bytes
        && (queued_bytes <= MAX_BYTES_UNDER_PRESSURE || !broker.has_memory_pressure())
}

#[cfg(test)]
mod tests {
    use std::io;

    use dunlin_os::socket::LocalStream;

    use super::*;

    struct BrokerWithPressure(bool);

    impl LocalBroker for BrokerWithPressure {
        fn connect(&self) -> io::Result<LocalStream> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn has_memory_pressure(&self) -> bool {
            self.0
        }
    }

    #[test]
    fn a_raised_limit_only_applies_while_memory_is_sufficient() {
        for (has_pressure, max_bytes) in [(false, 1 << 30), (true, 8 << 20)] {
            let broker = BrokerWithPressure(has_pressure);
            assert!(has_room(max_bytes, 1 << 30, &broker));
            assert!(!has_room(max_bytes + 1, 1 << 30, &broker));
        }
    }
}
