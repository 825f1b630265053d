//! Sends the commands of operators to the host of a queue or stream, or to those of all its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tokio::time::{Instant, sleep, timeout};

use crate::dead_letter;
use crate::definition::FeedId;
use crate::feeds::Feeds;
use crate::link::{FrameToConsumer, Item, Request};
use crate::management::{Command, DeadLetter, FeedStatus, ManageError, Reply, Selection};
use crate::routing::RETRY_INTERVAL;

/// Time for which an operator waits for the state of a feed.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for management requests that may have to read many stored messages, such as purging a queue, listing dead
/// letters or reading the history of a stream.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of queues, streams and partitions that one call waits for at a time.
const MAX_CONCURRENT_REQUESTS: usize = 32;

/// Size at which no more dead letters are requested for a list.
const MAX_LIST_BYTES: usize = 256 << 10;

/// Distance between the [positions](DeadLetter::position) of the first dead letters of two partitions.
const POSITIONS_PER_PARTITION: u64 = 10_u64.pow(17);

/// Commands of operators, which work on any node.
///
/// # Errors
/// Each fails if the feed doesn't exist, its host is unavailable, or it refuses the command.
#[allow(clippy::missing_errors_doc, reason = "they are the same for all")]
impl Feeds {
    /// Returns the state of a partition, or of a feed with all its partitions.
    pub async fn status(&self, id: &FeedId) -> Result<FeedStatus, ManageError> {
        let statuses = self.statuses(id).await?.into_iter();
        statuses
            .reduce(FeedStatus::merge)
            .ok_or(ManageError::NotFound)
    }

    /// Returns the state of each session that belongs to `id`. There is at least one.
    pub(crate) async fn statuses(&self, id: &FeedId) -> Result<Vec<FeedStatus>, ManageError> {
        let request = |id: FeedId| async move {
            let reply = self.execute(&id, Command::Status, STATUS_TIMEOUT).await;
            (id, reply)
        };
        // Each partition may be on another node. The round trips must not add up.
        let mut replies = stream::iter(self.sessions_of(id))
            .map(request)
            .buffered(MAX_CONCURRENT_REQUESTS);
        let mut statuses = Vec::new();
        while let Some((id, reply)) = replies.next().await {
            match reply {
                Ok((Reply::Status(status), _)) => statuses.push(FeedStatus { id, ..*status }),
                // An undeclared partition disappears when it is empty.
                Err(ManageError::NotFound) => {}
                _ => return Err(ManageError::Unavailable),
            }
        }
        if statuses.is_empty() {
            return Err(ManageError::NotFound);
        }
        Ok(statuses)
    }

    /// Drops all messages of a queue, except those that are in flight to a consumer. Returns the number of dropped
    /// messages.
    pub async fn purge(&self, id: &FeedId) -> Result<u64, ManageError> {
        self.execute_and_count(id, Command::Purge).await
    }

    /// Deletes a feed that is no longer declared, and returns the number of its messages and dead letters.
    pub async fn delete(&self, id: &FeedId) -> Result<u64, ManageError> {
        // The host's node may not have applied the removal of the definition yet.
        let deadline = Instant::now() + STATUS_TIMEOUT;
        let mut deleted = None;
        loop {
            match self
                .execute_on_all(id, &Command::Delete, &mut deleted)
                .await
            {
                Err(ManageError::Declared | ManageError::Unavailable)
                    if Instant::now() < deadline =>
                {
                    sleep(STATUS_TIMEOUT / 40).await;
                }
                Ok(()) | Err(ManageError::NotFound) => return deleted.ok_or(ManageError::NotFound),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns up to `limit` dead letters from a [position](DeadLetter::position) on, by partition and age. Returns
    /// fewer if they are large.
    pub async fn dead_letters(
        &self,
        id: &FeedId,
        from: u64,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, ManageError> {
        let mut letters = Vec::new();
        let mut bytes = 0;
        for status in self.statuses(id).await? {
            let first =
                u64::from(status.id.partition_index().unwrap_or(0)) * POSITIONS_PER_PARTITION;
            let mut from = from.saturating_sub(first);
            // A short list isn't necessarily the last one. The count in the status saves the round trip for an empty
            // list, unless some dead letters are before `from` or were deleted since.
            let mut unlisted = status.dead_letters;
            while unlisted > 0
                && from < POSITIONS_PER_PARTITION
                && letters.len() < limit
                && bytes < MAX_LIST_BYTES
            {
                let command = Command::ListDeadLetters {
                    from,
                    limit: limit - letters.len(),
                };
                let (_, items) = self.execute(&status.id, command, COMMAND_TIMEOUT).await?;
                from = items.last().map_or(u64::MAX, |last| last.number + 1);
                unlisted = unlisted.saturating_sub(items.len() as u64);
                for item in items {
                    bytes += item.message.memory_bytes();
                    letters.push(DeadLetter {
                        position: first + item.number,
                        partition: status.id.partition_index(),
                        ..dead_letter::describe(&item)
                    });
                }
            }
        }
        Ok(letters)
    }

    /// Returns the [position](DeadLetter::position) that follows the first `count` dead letters, or an earlier one if the
    /// positions have gaps.
    pub async fn position_after_dead_letters(
        &self,
        id: &FeedId,
        mut count: u64,
    ) -> Result<u64, ManageError> {
        for status in self.statuses(id).await? {
            if count < status.dead_letters {
                let oldest = self.dead_letters(&status.id, 0, 1).await?.pop();
                return Ok(oldest.map_or(0, |letter| letter.position + count));
            }
            count -= status.dead_letters;
        }
        Ok(u64::MAX)
    }

    /// Moves dead letters to the end of their queue, and returns their number.
    pub async fn retry_dead_letters(
        &self,
        id: &FeedId,
        selection: Selection,
    ) -> Result<u64, ManageError> {
        self.execute_and_count(id, Command::RetryDeadLetters(selection))
            .await
    }

    /// Drops dead letters, and returns their number.
    pub async fn delete_dead_letters(
        &self,
        id: &FeedId,
        selection: Selection,
    ) -> Result<u64, ManageError> {
        self.execute_and_count(id, Command::DeleteDeadLetters(selection))
            .await
    }

    /// Deletes the messages and dead letters of a tenant in the feeds or partitions `ids`, and returns their number for
    /// each whole feed. Waits until `deadline` for hosts that are unavailable, for example during a move. A number lacks
    /// what a host has deleted if it stops before its reply. An error names the feed or partition that has failed.
    pub async fn delete_messages_of_tenant(
        &self,
        ids: &[FeedId],
        tenant: &str,
        deadline: Instant,
    ) -> Result<BTreeMap<FeedId, u64>, (FeedId, ManageError)> {
        let command = &Command::DeleteTenant(tenant.into());
        let sessions = BTreeSet::from_iter(ids.iter().flat_map(|id| self.sessions_of(id)));
        // Retry each partition on its own: while partitions spread, there may be no moment at which all are available.
        let delete = |id: FeedId| async move {
            let result = self.execute_with_retries(&id, command, deadline).await;
            (id, result)
        };
        // Each partition waits for round trips and a commit, and perhaps for a move. These waits must not add up.
        let mut deletions = stream::iter(sessions)
            .map(delete)
            .buffer_unordered(MAX_CONCURRENT_REQUESTS);
        let mut deleted = BTreeMap::<FeedId, u64>::new();
        while let Some((id, result)) = deletions.next().await {
            match result {
                Ok(count) => *deleted.entry(id.whole()).or_default() += count,
                Err(error) => return Err((id, error)),
            }
        }
        Ok(deleted)
    }

    /// Executes a command, and returns the number of affected messages. Repeats it until `deadline` while the host is
    /// unavailable.
    async fn execute_with_retries(
        &self,
        id: &FeedId,
        command: &Command,
        deadline: Instant,
    ) -> Result<u64, ManageError> {
        let mut total = None;
        loop {
            match self.execute_on_all(id, command, &mut total).await {
                Err(ManageError::Unavailable) if Instant::now() < deadline => {
                    sleep(RETRY_INTERVAL).await;
                }
                // A feed that is no longer declared disappears as soon as it is empty.
                Ok(()) | Err(ManageError::NotFound) => return Ok(total.unwrap_or(0)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the declared and the stored partitions of a feed, or only `id` if it is a partition or has none.
    fn sessions_of(&self, id: &FeedId) -> BTreeSet<FeedId> {
        let mut ids = BTreeSet::new();
        if let Some(definition) = self.catalog().get(id) {
            ids.extend(definition.partitions());
        }
        if id.partition().is_none()
            && let Some(router) = self.router()
        {
            let stored = router.stored_partitions(&id.subscriber_client_id());
            ids.extend(
                stored
                    .into_iter()
                    .map(|partition| id.with_partition(partition)),
            );
        }
        if id.is_remote_system() && id.partition().is_none() {
            // Dead letters outlast the partitions of a system that is no longer configured.
            let hosts = self.0.dead_letter_hosts.lock();
            ids.extend(hosts.keys().filter(|other| other.whole() == *id).cloned());
            ids.insert(id.clone());
        }
        if ids.is_empty() {
            ids.insert(id.clone());
        }
        ids
    }

    async fn execute_and_count(&self, id: &FeedId, command: Command) -> Result<u64, ManageError> {
        let mut total = None;
        self.execute_on_all(id, &command, &mut total).await?;
        total.ok_or(ManageError::NotFound)
    }

    /// Executes a command on each session that belongs to `id`, and adds the numbers of affected messages to `total`.
    async fn execute_on_all(
        &self,
        id: &FeedId,
        command: &Command,
        total: &mut Option<u64>,
    ) -> Result<(), ManageError> {
        // Ask for the status first, which has a short timeout. Otherwise, the command would wait a long time for a node
        // that is down.
        for status in self.statuses(id).await? {
            match self
                .execute(&status.id, command.clone(), COMMAND_TIMEOUT)
                .await
            {
                Ok((Reply::Count(count), _)) => *total.get_or_insert(0) += count,
                Ok(_) => return Err(ManageError::Unavailable),
                Err(ManageError::NotFound) => {}
                Err(ManageError::Full(count)) => {
                    return Err(ManageError::Full(count + total.unwrap_or(0)));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn execute(
        &self,
        id: &FeedId,
        command: Command,
        time: Duration,
    ) -> Result<(Reply, Vec<Item>), ManageError> {
        let mut link = self.link(id, Request::Manage(command));
        let mut listed = Vec::new();
        loop {
            match timeout(time, link.receive_frame()).await {
                Ok(Some(FrameToConsumer::Messages { items, .. })) => listed.extend(items),
                Ok(Some(FrameToConsumer::Reply(Reply::Failed(error)))) => return Err(error),
                Ok(Some(FrameToConsumer::Reply(reply))) => return Ok((reply, listed)),
                _ => return Err(ManageError::Unavailable),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_codec::Qos;
    use dunlin_router::Partitioning;
    use dunlin_session::{Message, MessageParts, SessionId};

    use super::*;
    use crate::definition::{Catalog, Definition, FeedKind, QueueSettings, Settings};
    use crate::link::Peer;

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// Deletes a tenant in a queue with three partitions. `host` gets the index of a partition and a command, and
    /// returns the reply. `None` ends the link, like a host that stops for a move.
    async fn delete_tenant(
        wait: Duration,
        mut host: impl FnMut(u16, &Command) -> Option<Reply>,
    ) -> Result<u64, ManageError> {
        let feeds = queue_with_three_partitions();
        let mut links = feeds.0.new_links.lock().take().unwrap();
        let serve = async {
            while let Some((partition, peer)) = links.recv().await {
                if let Request::Manage(command) = &peer.request
                    && let Some(reply) = host(partition.partition_index().unwrap(), command)
                {
                    peer.offer(FrameToConsumer::Reply(reply));
                }
            }
        };
        let deadline = Instant::now() + wait;
        let ids = [jobs()];
        tokio::select! {
            deleted = feeds.delete_messages_of_tenant(&ids, "acme", deadline) => {
                deleted.map(|counts| counts[&jobs()]).map_err(|(_, error)| error)
            }
            _ = timeout(TEST_TIMEOUT, serve) => panic!("the deletion does not end"),
        }
    }

    /// Lists the dead letters of a queue with three partitions, which have the given `counts` of them. Returns their
    /// positions, and the number of consecutive round trips.
    async fn list_dead_letters(counts: [u64; 3], from: u64) -> (Vec<u64>, u32) {
        let feeds = queue_with_three_partitions();
        let mut links = feeds.0.new_links.lock().take().unwrap();
        let answer = |(partition, peer): (FeedId, Peer)| {
            let index = usize::from(partition.partition_index().unwrap());
            answer_listing(&peer, counts[index]);
        };
        let mut round_trips = 0;
        let serve = async {
            while let Some(link) = links.recv().await {
                sleep(STATUS_TIMEOUT / 10).await;
                round_trips += 1;
                answer(link);
                while let Ok(link) = links.try_recv() {
                    answer(link);
                }
            }
        };
        let id = jobs();
        let letters = tokio::select! {
            letters = feeds.dead_letters(&id, from, usize::MAX) => letters.unwrap(),
            _ = timeout(TEST_TIMEOUT, serve) => panic!("the listing does not end"),
        };
        let positions = letters.iter().map(|letter| letter.position).collect();
        (positions, round_trips)
    }

    /// Answers like a host that has `count` dead letters, and lists at most two at a time.
    fn answer_listing(peer: &Peer, count: u64) {
        let reply = if let Request::Manage(Command::ListDeadLetters { from, .. }) = &peer.request {
            let items = Vec::from_iter((*from..count).take(2).map(item));
            let listed = items.len() as u64;
            peer.offer(FrameToConsumer::Messages { items, next: 0 });
            Reply::Count(listed)
        } else {
            Reply::Status(Box::new(FeedStatus {
                dead_letters: count,
                ..FeedStatus::empty(jobs())
            }))
        };
        peer.offer(FrameToConsumer::Reply(reply));
    }

    fn item(number: u64) -> Item {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: None,
            topic: "jobs",
            forwarded: &[],
            provenance: &[],
            payload: &[],
        };
        Item {
            message: Message::new(parts, &mut Vec::new()),
            number,
            deliveries: 0,
            is_expired: false,
        }
    }

    fn queue_with_three_partitions() -> Feeds {
        let definition = Definition {
            id: jobs(),
            topics: Vec::new(),
            settings: Settings::Queue(QueueSettings::default()),
            partitioning: Partitioning::new(3, None).unwrap(),
        };
        let feeds = Feeds::default();
        feeds.declare(Catalog::from([(jobs(), Arc::new(definition))]));
        feeds
    }

    fn jobs() -> FeedId {
        FeedId::new(FeedKind::Queue, "jobs").unwrap()
    }

    /// Returns the reply of a host that has ten messages of the tenant.
    fn reply_to(command: &Command) -> Reply {
        match command {
            Command::Status => Reply::Status(Box::new(FeedStatus::empty(jobs()))),
            _ => Reply::Count(10),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn listing_without_dead_letters_takes_one_round_trip() {
        assert_eq!(list_dead_letters([0, 0, 0], 0).await, (Vec::new(), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn listing_asks_each_partition_until_it_has_all_dead_letters() {
        let positions = vec![0, 1, 2, 2 * POSITIONS_PER_PARTITION];
        assert_eq!(list_dead_letters([3, 0, 1], 0).await, (positions, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn listing_continues_in_the_middle_of_a_partition() {
        let (positions, _) = list_dead_letters([3, 1, 0], 2).await;
        assert_eq!(positions, [2, POSITIONS_PER_PARTITION]);
    }

    #[tokio::test]
    async fn deletion_of_a_tenant_waits_for_each_moving_partition() {
        let mut requests = [0_u32; 3];
        let host = |index: u16, command: &Command| {
            let count = &mut requests[usize::from(index)];
            *count += 1;
            // The first request is for the status, and the third one for the deletion.
            (!matches!(*count, 1 | 3)).then(|| reply_to(command))
        };
        assert_eq!(delete_tenant(TEST_TIMEOUT, host).await, Ok(30));
    }

    #[tokio::test(start_paused = true)]
    async fn deletion_of_a_tenant_lets_no_partition_wait_for_another() {
        let mut is_asked = [false; 3];
        let host = |index: u16, command: &Command| {
            if matches!(command, Command::Status) {
                return Some(reply_to(command));
            }
            is_asked[usize::from(index)] = true;
            (!is_asked.contains(&false)).then(|| reply_to(command))
        };
        assert_eq!(delete_tenant(TEST_TIMEOUT / 2, host).await, Ok(30));
    }

    #[tokio::test]
    async fn deletion_of_a_tenant_fails_if_a_partition_stays_unavailable() {
        let host = |index: u16, command: &Command| (index != 1).then(|| reply_to(command));
        let deleted = delete_tenant(3 * RETRY_INTERVAL, host).await;
        assert_eq!(deleted, Err(ManageError::Unavailable));
    }

    #[tokio::test]
    async fn deletion_of_a_tenant_continues_after_a_partition_that_is_gone() {
        let host = |index: u16, command: &Command| match index {
            0 => Some(Reply::Failed(ManageError::NotFound)),
            _ => Some(reply_to(command)),
        };
        assert_eq!(delete_tenant(TEST_TIMEOUT, host).await, Ok(20));
    }
}
