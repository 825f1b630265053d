//! Division of the sessions in a backup among several nodes.

use std::fmt;
use std::str::FromStr;

use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, Partition, is_feed_client_id,
};
use dunlin_session::SessionId;

/// File in a data directory that names the restored [`BackupPart`], until the nodes with all parts have formed a cluster.
pub const PART_FILE: &str = "restored-part";

/// Subset of a backup's sessions that one node restores, if the backup is split evenly among several nodes. Written as
/// `2/5` for the second of five subsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupPart {
    number: u16,
    count: u16,
}

/// Text that is not a [`BackupPart`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected PART/TOTAL, such as 1/3, 2/3 or 3/3 to split a backup among three nodes")]
pub struct InvalidPart;

impl BackupPart {
    /// All sessions.
    pub const WHOLE: BackupPart = BackupPart {
        number: 1,
        count: 1,
    };

    /// Returns whether this is part 1 of a split backup. Besides its share of the client sessions, part 1 gets the
    /// sessions of all bridges, webhooks and connectors, and the queues and streams without partitions.
    pub fn is_first(self) -> bool {
        self.number == 1
    }

    /// Returns the number of all parts.
    pub fn count(self) -> u16 {
        self.count
    }

    /// Returns whether a session is restored with this part of a split backup. Sessions are assigned round-robin by
    /// their ID, which gives parts of equal size because the merge numbers the sessions consecutively. The partitions of a
    /// queue or stream are assigned by their index.
    pub(crate) fn contains(self, session: SessionId, client_id: &str) -> bool {
        let turn = if client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX)
            || client_id.starts_with(BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX)
        {
            // Only one node may have the bridge in its configuration, so operators must know where its queue is.
            0
        } else if is_feed_client_id(client_id) {
            // Dead letters have the suffix of their partition, and so get the same part.
            let suffix = client_id.split_once(':');
            let partition = suffix.and_then(|(_, suffix)| Partition::parse(suffix));
            partition.map_or(0, |partition| partition.index().into())
        } else {
            session.number()
        };
        turn % u64::from(self.count) == u64::from(self.number - 1)
    }
}

impl FromStr for BackupPart {
    type Err = InvalidPart;

    fn from_str(text: &str) -> Result<Self, InvalidPart> {
        let (number, count) = text.trim().split_once('/').ok_or(InvalidPart)?;
        match (number.parse(), count.parse()) {
            (Ok(number @ 1..), Ok(count)) if number <= count => Ok(BackupPart { number, count }),
            _ => Err(InvalidPart),
        }
    }
}

impl fmt::Display for BackupPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_spread_over_the_parts_with_their_dead_letters() {
        for (client_id, expected) in [
            ("$queue.jobs:0of6:topic", 1),
            ("$queue.jobs:4of6:topic", 2),
            ("$dead.jobs:4of6:topic", 2),
            ("$stream.log:2of4:level:2", 3),
            ("$queue.whole", 1),
            ("$dead.whole", 1),
            ("$bridge.db:1of2:topic", 1),
            ("$dead.$bridge.db:1of2:topic", 1),
        ] {
            let has_session = |&number: &u16| {
                BackupPart { number, count: 3 }.contains(SessionId::from_u64(5), client_id)
            };
            let parts = Vec::from_iter((1..=3).filter(has_session));
            assert_eq!(parts, [expected], "{client_id}");
        }
    }
}
