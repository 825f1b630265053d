//! Tests of a sender with a real follower, whose replica is in memory.

use dunlin_log::{FaultyDisk, MemoryDisk, Options, Urgency, segment_name};
use tokio::io::DuplexStream;
use tokio::task::JoinHandle;

use super::*;
use crate::receive::ReplicaStreams;
use crate::space::FullDiskSpaceShare;

const BEGIN: ReplicationRequest = ReplicationRequest::BeginIncarnation {
    store: dunlin_meta::StoreId::new(1).expect("not 0"),
    incarnation: dunlin_meta::Incarnation(1),
    syncs: true,
};
const FOLLOWER: NodeId = NodeId(std::num::NonZeroU64::MIN);

async fn receive(
    stream: DuplexStream,
    reserve: u64,
    disk: impl dunlin_log::Disk,
) -> io::Result<()> {
    let streams = ReplicaStreams::default();
    streams
        .receive(
            stream,
            reserve,
            async |_| FullDiskSpaceShare::Nothing,
            async |_| None,
            async |_| Ok(disk),
        )
        .await
}

fn open(disk: &MemoryDisk) -> (Log, usize) {
    let options = Options {
        segment_bytes: 4096,
        low_space_bytes: 0,
        ..Options::default()
    };
    let mut records = 0;
    let mut count = |_, _: &[u8]| {
        records += 1;
        Ok(())
    };
    let log = Log::open(Arc::new(disk.clone()), options, &mut count, &mut |_| ());
    (log.expect("a whole log"), records)
}

/// Connects a follower whose replica is on this disk, and waits until the replica is truncated
/// to the part that matches the log.
async fn align<'a>(
    log: &'a Log,
    replication: &'a Replication,
    disk: &MemoryDisk,
) -> (ReplicaSender<'a, DuplexStream>, JoinHandle<io::Result<()>>) {
    let (near, far) = tokio::io::duplex(1 << 20);
    let receiving = tokio::spawn(receive(far, 0, disk.clone()));
    let started = ReplicaSender::begin(log, replication, FOLLOWER, near, &BEGIN);
    (started.await.expect("the follower responds"), receiving)
}

#[tokio::test]
async fn an_outdated_replica_keeps_its_data_and_gets_only_what_it_lacks() {
    let (own, replication) = (MemoryDisk::default(), Replication::default());
    let (log, _) = open(&own);
    let append = |count| {
        for _ in 0..count {
            log.append(&[7; 1000], Urgency::Now);
            log.commit().expect("it is written");
        }
    };
    append(30);
    let replica_disk = own.copy();
    append(1);
    let (sending, _) = align(&log, &replication, &replica_disk).await;
    assert!((1000..1200).contains(&sending.missing_bytes()));
    drop(sending);
    append(10);
    log.drop_before(log.segment_range().1)
        .expect("older segments");
    let _following = align(&log, &replication, &replica_disk).await;
    assert_eq!(open(&replica_disk).1, 30);
}

#[tokio::test]
async fn a_required_replica_is_usable_while_it_catches_up() {
    let (own, replica_disk) = (MemoryDisk::default(), MemoryDisk::default());
    let (log, _) = open(&own);
    let replication = Replication::default();
    for _ in 0..2 {
        for _ in 0..10 {
            log.append(&[7; 1000], Urgency::Now);
            log.commit().expect("it is written");
        }
        let (mut sending, receiving) = align(&log, &replication, &replica_disk).await;
        let before = open(&replica_disk).1;
        assert!(before == 0 || before == 10, "{before} records");
        sending.catch_up().await.expect("the follower responds");
        drop(sending);
        receiving.await.expect("no panic").expect("it is written");
        let newest = log.segment_range().1;
        log.drop_before(newest).expect("older segments");
    }
}

#[tokio::test]
async fn the_common_part_of_a_replica_is_kept() {
    let own = MemoryDisk::default();
    let replication = Replication::default();
    let append = |disk: &MemoryDisk, byte| {
        let log = open(disk).0;
        log.append(&[byte; 500], Urgency::Now);
        log.commit().expect("it is written");
    };
    append(&own, 1);
    let replica_disk = own.copy();
    // The log and its replica continue separately, as after a power loss of one node.
    append(&own, 2);
    append(&replica_disk, 3);
    let log = open(&own).0;
    let (sending, receiving) = align(&log, &replication, &replica_disk).await;
    assert_eq!(open(&replica_disk).1, 1);
    drop(sending);
    receiving.await.expect("no panic").expect("it is written");
}

#[tokio::test]
async fn a_replica_that_has_dropped_old_segments_keeps_the_newer_ones() {
    let (own, replication) = (MemoryDisk::default(), Replication::default());
    let (log, _) = open(&own);
    for _ in 0..30 {
        log.append(&[7; 1000], Urgency::Now);
        log.commit().expect("it is written");
    }
    // The replica is the log of a previous owner, which has compacted it after the failover.
    let replica_disk = own.copy();
    let compacted = open(&replica_disk).0.drop_before(3);
    compacted.expect("older segments");
    assert!(open(&replica_disk).1 < 30);
    let (sending, _) = align(&log, &replication, &replica_disk).await;
    assert_eq!((sending.missing_bytes(), open(&replica_disk).1), (0, 30));
}

#[tokio::test]
async fn nothing_is_sent_for_a_segment_that_was_dropped_during_the_comparison() {
    let (log, _) = open(&MemoryDisk::default());
    for _ in 0..10 {
        log.append(&[7; 1000], Urgency::Now);
        log.commit().expect("it is written");
    }
    let replication = Replication::default();
    let replica_disk = MemoryDisk::default();
    let (mut sending, receiving) = align(&log, &replication, &replica_disk).await;
    let bytes = log.segment_bytes(1).expect("the segment");
    log.drop_before(2).expect("older segments");
    sending
        .send_missing_part(1, 0, bytes)
        .await
        .expect("an open stream");
    drop(sending);
    receiving.await.expect("no panic").expect("it is written");
    assert!(replica_disk.read(&segment_name(2)).is_none());
}

#[tokio::test]
async fn an_old_attachment_that_a_power_failure_has_torn_is_sent_again() {
    let (own, replication) = (MemoryDisk::default(), Replication::default());
    let (log, _) = open(&own);
    let name = segment_name(log.append_attachment(&[7; 5000]));
    for _ in 0..10 {
        log.append(&[7; 1000], Urgency::Now);
        log.commit_all().expect("it is written");
    }
    log.drop_before(log.segment_range().1)
        .expect("older segments");
    let original = own.read(&name).expect("attachments stay");
    let mut torn = original.clone();
    torn[1024..2048].fill(0);
    let replica_disk = MemoryDisk::default();
    replica_disk.put(&name, torn);
    let _following = align(&log, &replication, &replica_disk).await;
    assert!(replica_disk.read(&name) == Some(original));
}

#[tokio::test]
async fn attachments_are_sent_once_and_removed_with_the_original() {
    let (own, replication) = (MemoryDisk::default(), Replication::default());
    let (log, _) = open(&own);
    let append_attachment = || {
        let attachment = log.append_attachment(&[7; 5000]);
        log.append(&[7; 100], Urgency::Now);
        log.commit_all().expect("it is written");
        let dropped = log.drop_before(attachment + 1);
        dropped.map(|()| attachment).expect("older segments")
    };
    let (_, second) = (append_attachment(), append_attachment());
    let replica_disk = own.copy();
    append_attachment();
    log.remove_attachment_segment(second).expect("it is old");
    let (mut sending, receiving) = align(&log, &replication, &replica_disk).await;
    assert!((5000..10_000).contains(&sending.missing_bytes()));
    // The outdated replica is still complete.
    assert_eq!(open(&replica_disk.copy()).1, 1);
    sending.catch_up().await.expect("the follower responds");
    sending
        .drop_removed_segments()
        .await
        .expect("the follower responds");
    drop(sending);
    receiving.await.expect("no panic").expect("it is written");
    let names = |disk: &MemoryDisk| Vec::from_iter(disk.files().into_iter().map(|it| it.0));
    assert_eq!(names(&replica_disk), names(&own));
}

#[tokio::test]
async fn damage_on_the_owner_never_shortens_a_replica() {
    for at in [20, 500] {
        let own = MemoryDisk::default();
        let (log, _) = open(&own);
        for _ in 0..3 {
            log.append(&[7; 1000], Urgency::Now);
            log.commit().expect("it is written");
        }
        let replica_disk = own.copy();
        let file = dunlin_log::Disk::open(&own, &segment_name(1)).expect("the file");
        file.write_at(at, &[0xff]).expect("it is written");
        let replication = Arc::new(Replication::default());
        log.set_replicator(replication.clone());
        log.repairs()
            .set_nodes_awaited_for_repair(vec!["another node".into()]);
        let (near, far) = tokio::io::duplex(1 << 20);
        let receiving = tokio::spawn(receive(far, 0, replica_disk.clone()));
        let started = ReplicaSender::begin(&log, &replication, FOLLOWER, near, &BEGIN);
        assert!(started.await.is_err());
        receiving.await.expect("no panic").expect("it is readable");
        assert_eq!(log.repairs().pending(), [1]);
        assert_eq!(open(&replica_disk).1, 3);
    }
}

#[tokio::test]
async fn a_follower_writes_deferred_batches_at_once_and_syncs_them_for_a_commit() {
    let log = Arc::new(open(&MemoryDisk::default()).0);
    let replication = Arc::new(Replication::default());
    replication.set_followers(&[FOLLOWER], |_| true, 1);
    log.set_replicator(replication.clone());
    let disk = FaultyDisk::new(1);
    let (near, far) = tokio::io::duplex(1 << 20);
    tokio::spawn(receive(far, 0, disk.clone()));
    let started = ReplicaSender::begin(&log, &replication, FOLLOWER, near, &BEGIN);
    let mut sending = started.await.expect("the follower responds");
    sending.catch_up().await.expect("the follower responds");
    let syncs = disk.syncs();
    let replica_bytes = || disk.content(&segment_name(1)).expect("the file").len() as u64;
    let write_and_commit = async {
        for _ in 0..3 {
            log.append(b"deferred", Urgency::Later);
            assert!(log.commit_or_defer().expect("it is written"));
            assert!(!log.commit_or_defer().expect("nothing is written"));
            while replica_bytes() < log.end().offset {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(disk.syncs(), syncs);
        assert!(!replication.has_replicated(log.end()));
        let committing = log.clone();
        let commit = std::thread::spawn(move || committing.commit());
        while !commit.is_finished() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        Err(error) = sending.follow_log() => panic!("{error}"),
        ended = timeout(READ_TIMEOUT, write_and_commit) => ended.expect("the follower gets everything"),
    }
    assert_eq!(log.committed(), log.appended());
    assert_eq!(disk.syncs(), syncs + 1);
    assert_eq!(open(&disk.after_power_loss()).1, 3);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_others_have_overtaken_gets_half_the_time() {
    const OTHER: NodeId = NodeId(std::num::NonZeroU64::MAX);
    for (needed, expected) in [(1, PROGRESS_TIMEOUT / 2), (2, PROGRESS_TIMEOUT)] {
        let (log, _) = open(&MemoryDisk::default());
        let replication = Replication::default();
        replication.set_followers(&[FOLLOWER, OTHER], |_| true, needed);
        let (sending, _receiving) = align(&log, &replication, &MemoryDisk::default()).await;
        dunlin_log::Replicator::request_sync(&replication, log.end());
        replication.require_follower_for_commits(OTHER, log.end());
        let start = tokio::time::Instant::now();
        let silence = std::future::pending::<io::Result<()>>();
        assert!(
            sending
                .timeout(PROGRESS_TIMEOUT)
                .run(silence)
                .await
                .is_err()
        );
        assert_eq!(start.elapsed(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_sender_sleeps_until_it_is_woken_and_then_removes_segments() {
    let (log, _) = open(&MemoryDisk::default());
    for _ in 0..10 {
        log.append(&[7; 1000], Urgency::Now);
        log.commit().expect("it is written");
    }
    let replication = Replication::default();
    let replica_disk = MemoryDisk::default();
    let (mut sending, _receiving) = align(&log, &replication, &replica_disk).await;
    sending.catch_up().await.expect("the follower responds");
    assert!(sending.segments.contains(&1));
    let remove_and_wake = async {
        sleep(PROGRESS_TIMEOUT).await;
        let files = replica_disk.files().len();
        let newest = log.segment_range().1;
        log.drop_before(newest).expect("older segments");
        sleep(READ_TIMEOUT).await;
        assert_eq!(replica_disk.files().len(), files);
        replication.wake_senders();
        sleep(PROGRESS_TIMEOUT).await;
    };
    tokio::select! {
        Err(error) = sending.follow_log() => panic!("{error}"),
        () = remove_and_wake => {}
    }
    assert!(!sending.segments.contains(&1));
}

#[tokio::test]
async fn a_small_batch_is_sent_together_with_the_request_for_its_sync() {
    let (log, _) = open(&MemoryDisk::default());
    let replication = Replication::default();
    let (mut sending, _) = align(&log, &replication, &MemoryDisk::default()).await;
    sending.catch_up().await.expect("the follower responds");
    sending.is_following = true;
    let (near, mut far) = tokio::io::duplex(1 << 20);
    sending.stream = BufWriter::new(near);
    log.append(&[7; 1000], Urgency::Now);
    log.commit().expect("it is written");
    sending.send_until(log.end()).await.expect("it is buffered");
    assert!(sending.stream.buffer().len() > 1000);
    let follower = async {
        let first: ReplicationRequest = read_frame(&mut far).await.expect("a frame");
        assert!(matches!(first, ReplicationRequest::Write { .. }));
        let second: ReplicationRequest = read_frame(&mut far).await.expect("a frame");
        assert!(matches!(second, ReplicationRequest::SyncUntil { .. }));
        let synced = write_frame(&mut far, &ReplicationResponse::Synced {}).await;
        synced.expect("an open stream");
    };
    let (sent, ()) = tokio::join!(sending.send_written(log.end()), follower);
    sent.expect("the follower responds");
}

#[tokio::test]
async fn a_follower_gets_the_batches_that_follow_the_deletion_of_a_file() {
    let own = Arc::new(FaultyDisk::new(1));
    let options = Options {
        low_space_bytes: 0,
        ..Options::default()
    };
    let log = Log::open(own.clone(), options, &mut |_, _| Ok(()), &mut |_| ());
    let log = log.expect("a new log");
    let replication = Replication::default();
    let replica_disk = MemoryDisk::default();
    let (mut sending, _receiving) = align(&log, &replication, &replica_disk).await;
    for _ in 0..3 {
        log.append(&[7; 1000], Urgency::Now);
        log.commit().expect("it is written");
        let sent = sending.send_written(log.end()).await;
        sent.expect("the follower responds");
        own.damage(&segment_name(1), &dunlin_log::FileDamage::Missing);
        // A follower that has caught up keeps its file open.
        sending.is_following = true;
    }
    assert_eq!(open(&replica_disk.copy()).1, 3);
}

#[tokio::test]
async fn a_follower_keeps_its_reserve() {
    let (log, _) = open(&MemoryDisk::default());
    log.append(&[7; 1000], Urgency::Now);
    log.commit().expect("it is written");
    let disk = FaultyDisk::new(1);
    disk.set_capacity(10_000);
    let (near, far) = tokio::io::duplex(1 << 20);
    let receiving = tokio::spawn(receive(far, 20_000, disk));
    let replication = Replication::default();
    let started = ReplicaSender::begin(&log, &replication, FOLLOWER, near, &BEGIN);
    assert!(started.await.is_err() && !replication.requires(FOLLOWER));
    assert!(receiving.await.expect("no panic").is_err());
}

#[tokio::test(start_paused = true)]
async fn a_follower_stops_soon_after_another_program_has_filled_its_disk() {
    const RESERVE_BYTES: u64 = 64 << 20;
    for (pause, expected) in [(Duration::ZERO, 2), (Duration::from_secs(1), 0)] {
        let (log, _) = open(&MemoryDisk::default());
        let disk = FaultyDisk::new(1);
        disk.set_capacity(2 * RESERVE_BYTES);
        let (near, far) = tokio::io::duplex(1 << 20);
        let receiving = tokio::spawn(receive(far, RESERVE_BYTES, disk.clone()));
        let replication = Replication::default();
        let started = ReplicaSender::begin(&log, &replication, FOLLOWER, near, &BEGIN);
        let mut sending = started.await.expect("the follower has room");
        disk.set_capacity(RESERVE_BYTES / 2);
        sleep(pause).await;
        let mut stored = 0;
        for _ in 0..10 {
            log.append(&vec![7; 100_000], Urgency::Now);
            log.commit_all().expect("it is written");
            if sending.catch_up().await.is_err() {
                break;
            }
            stored += 1;
        }
        assert_eq!(stored, expected, "after {pause:?}");
        assert!(receiving.await.expect("no panic").is_err());
    }
}

#[tokio::test]
async fn a_needed_replica_takes_only_its_share_of_a_full_disk() {
    const RECORD_BYTES: usize = 100_000;
    // The values are the share, the free bytes, whether old segments are dropped, and the records that fit out of 30.
    for (share, free_bytes, compacts, expected) in [
        (FullDiskSpaceShare::Half, 4_100_000, false, 20),
        (FullDiskSpaceShare::Eighth, 4_100_000, false, 5),
        (FullDiskSpaceShare::Half, 1_300_000, false, 2),
        (FullDiskSpaceShare::Half, 4_100_000, true, 30),
    ] {
        let (log, _) = open(&MemoryDisk::default());
        let disk = FaultyDisk::new(1);
        disk.set_capacity(free_bytes);
        let (near, far) = tokio::io::duplex(1 << 20);
        let streams = ReplicaStreams::default();
        let receiving = streams.receive(
            far,
            u64::MAX,
            async |_| share,
            async |_| None,
            async |_| Ok(disk),
        );
        let replication = Replication::default();
        let sending = async {
            let started = ReplicaSender::begin(&log, &replication, FOLLOWER, near, &BEGIN);
            let mut sender = started.await.expect("the follower has room");
            for stored in 0..30 {
                log.append(&[7; RECORD_BYTES], Urgency::Now);
                log.commit_all().expect("it is written");
                if sender.catch_up().await.is_err() {
                    return stored;
                }
                if compacts {
                    log.drop_before(log.segment_range().1)
                        .expect("older segments");
                    sender
                        .drop_removed_segments()
                        .await
                        .expect("the follower responds");
                }
            }
            30
        };
        let (stored, received) = tokio::join!(sending, receiving);
        assert_eq!(stored, expected, "{share:?} of {free_bytes}");
        assert_eq!(received.is_ok(), compacts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_gets_time_for_each_segment_of_a_commit() {
    for (segments, are_deferred, batches) in [
        (1, false, 1),
        (3, false, 3),
        (3, true, 3),
        (9, false, Log::MAX_SEGMENTS_PER_COMMIT),
    ] {
        let (log, _) = open(&MemoryDisk::default());
        let replication = Replication::default();
        let (mut sending, _) = align(&log, &replication, &MemoryDisk::default()).await;
        sending.catch_up().await.expect("the follower responds");
        let (near, _silent_follower) = tokio::io::duplex(1 << 20);
        sending.stream = BufWriter::new(near);
        for _ in 0..segments {
            log.append_attachment(b"page");
        }
        log.commit_all().expect("it is written");
        if are_deferred {
            sending.send_until(log.end()).await.expect("it is sent");
        }
        let start = tokio::time::Instant::now();
        let Err(error) = sending.send_written(log.end()).await else {
            panic!("the follower has not responded");
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let timeouts = start.elapsed().as_millis() / PROGRESS_TIMEOUT.as_millis();
        assert_eq!(timeouts, u128::from(batches));
    }
}

/// Replaces the follower with one that needs half of [`PROGRESS_TIMEOUT`] for each [`PROGRESS_BYTES`] of work, and
/// stalls after this number of syncs.
fn use_slow_follower(sending: &mut ReplicaSender<'_, DuplexStream>, mut syncs: u32) {
    let (near, mut far) = tokio::io::duplex(64 << 20);
    sending.stream = BufWriter::new(near);
    tokio::spawn(async move {
        let mut bytes = 0;
        while let Ok(request) = read_frame::<ReplicationRequest>(&mut far).await {
            match request {
                ReplicationRequest::Write { bytes: piece, .. } => bytes += piece.0.len() as u64,
                ReplicationRequest::Remove { .. } => bytes += DELETION_BYTES,
                ReplicationRequest::Sync {} | ReplicationRequest::SyncUntil { .. } if syncs > 0 => {
                    let share = bytes as f64 / PROGRESS_BYTES as f64;
                    sleep(PROGRESS_TIMEOUT.mul_f64(share / 2.0)).await;
                    bytes = 0;
                    syncs -= 1;
                    let synced = write_frame(&mut far, &ReplicationResponse::Synced {}).await;
                    synced.expect("an open stream");
                }
                _ => {}
            }
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_large_commit_may_take_long_while_the_follower_makes_progress() {
    for (syncs, is_stored) in [(u32::MAX, true), (2, false)] {
        let options = Options {
            low_space_bytes: 0,
            ..Options::default()
        };
        let disk = Arc::new(MemoryDisk::default());
        let log = Log::open(disk, options, &mut |_, _| Ok(()), &mut |_| ()).expect("a new log");
        let replication = Replication::default();
        let (mut sending, _) = align(&log, &replication, &MemoryDisk::default()).await;
        sending.catch_up().await.expect("the follower responds");
        use_slow_follower(&mut sending, syncs);
        let record = vec![7; PIECE_BYTES];
        for _ in 0..16 {
            log.append(&record, Urgency::Now);
        }
        log.commit_all().expect("it is written");
        let start = tokio::time::Instant::now();
        assert_eq!(sending.send_written(log.end()).await.is_ok(), is_stored);
        // This is the time for all the work, or for half of it and one timeout.
        let timeouts = start.elapsed().as_millis() / PROGRESS_TIMEOUT.as_millis();
        assert_eq!(timeouts, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn many_deletions_may_take_long_while_the_follower_makes_progress() {
    let (log, _) = open(&MemoryDisk::default());
    for _ in 0..100 {
        log.append(&[7; 1000], Urgency::Now);
        log.commit().expect("it is written");
    }
    let replication = Replication::default();
    let (mut sending, _) = align(&log, &replication, &MemoryDisk::default()).await;
    sending.catch_up().await.expect("the follower responds");
    use_slow_follower(&mut sending, u32::MAX);
    let newest = log.segment_range().1;
    log.drop_before(newest).expect("older segments");
    let start = tokio::time::Instant::now();
    sending.drop_removed_segments().await.expect("it is sent");
    let sent = sending.send_written(log.end()).await;
    sent.expect("the follower responds");
    assert!(start.elapsed() > 2 * PROGRESS_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn the_time_of_a_follower_runs_once_the_owner_has_synced() {
    let (log, _) = open(&MemoryDisk::default());
    let replication = Replication::default();
    let (mut sending, _) = align(&log, &replication, &MemoryDisk::default()).await;
    sending.catch_up().await.expect("the follower responds");
    use_slow_follower(&mut sending, 0);
    log.append(b"deferred", Urgency::Later);
    assert!(log.commit_or_defer().expect("it is written"));
    let mut sent = pin!(sending.send_written(log.end()));
    assert!(timeout(10 * PROGRESS_TIMEOUT, &mut sent).await.is_err());
    log.commit_all().expect("it is synced");
    let ended = timeout(PROGRESS_TIMEOUT * 9 / 8, sent).await;
    assert!(ended.expect("the follower is given up").is_err());
}

#[tokio::test(start_paused = true)]
async fn a_repair_during_the_comparison_never_shortens_a_replica() {
    for at in [20, 500] {
        for turns in 0..30 {
            let own = MemoryDisk::default();
            let (log, _) = open(&own);
            log.append(&[7; 1000], Urgency::Now);
            log.commit().expect("it is written");
            let replica_disk = own.copy();
            let file = dunlin_log::Disk::open(&own, &segment_name(1)).expect("the file");
            let mut intact = [0];
            file.read_at(at, &mut intact).expect("it is read");
            file.write_at(at, &[!intact[0]]).expect("it is written");
            let replication = Arc::new(Replication::default());
            log.set_replicator(replication.clone());
            let repair = async {
                for _ in 0..turns {
                    tokio::task::yield_now().await;
                }
                file.write_at(at, &intact).expect("it is written");
                log.repairs()
                    .record(1, RepairState::Repaired)
                    .expect("it is recorded");
            };
            let ((sending, _), ()) = tokio::join!(align(&log, &replication, &replica_disk), repair);
            assert_eq!(sending.missing_bytes(), 0, "byte {at}, after {turns} turns");
        }
    }
}
