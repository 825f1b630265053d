//! Keeps the messages of a partitioned queue without a key on the publisher's node.
//!
//! The serial number of such a message chooses its partition, so the node picks a number that belongs to one of its own.

use dunlin_codec::Qos;
use dunlin_topic::Matches;

use crate::acceptance::ProvenanceGenerator;
use crate::partitions::{MAX_PARTITIONS, Partition};
use crate::router::Router;
use crate::subscriptions::target::Target;

const _: () = assert!(
    MAX_PARTITIONS as u32 <= u64::BITS,
    "a set of partitions is one number"
);

/// Makes the next message go to a local partition that has room, or else to another node. If it matches several queues
/// without a key, that applies to the first one.
#[inline(never)]
pub(super) fn prefer_local_partition(
    router: &Router,
    matches: &Matches<Target>,
    generator: &mut ProvenanceGenerator,
) {
    let keyless = matches.iter().filter_map(|target| match target {
        Target::Partition(target) if target.partition.partitioning().key().is_none() => {
            Some(target)
        }
        _ => None,
    });
    let mut keyless = keyless.peekable();
    let Some(&first) = keyless.peek() else {
        return;
    };
    // A partition with `drop_oldest` never counts as full, and would drop messages while the others are empty.
    let capacity = &router.queues.capacity;
    if capacity.drops_oldest_at_own_limit(&first.subscriber.session) {
        return;
    }
    let queue = Partition::strip_from(&first.subscriber.session.client_id);
    let mut full = 0_u64;
    let mut with_room = 0_u64;
    for target in keyless {
        let session = &target.subscriber.session;
        if Partition::strip_from(&session.client_id) != queue {
            if capacity.drops_oldest_at_own_limit(session) {
                return;
            }
            continue;
        }
        if session.is_congested()
            && capacity
                .verdict(session, "", Qos::AtLeastOnce, Qos::AtLeastOnce)
                .is_some()
        {
            full |= 1 << target.partition.index();
        } else {
            with_room |= 1 << target.partition.index();
        }
    }
    let wanted = if with_room == 0 { !full } else { with_room };
    let partitioning = first.partition.partitioning();
    generator.prefer_serial(partitioning.count(), |serial| {
        wanted & (1 << partitioning.index_of_number(serial)) != 0
    });
}
