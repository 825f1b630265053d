//! Simulates crashes at every disk operation of random workloads. Committed records must survive, later records must
//! survive up to some batch, and every sync must be necessary.

use std::sync::Arc;

use dunlin_log::{Durability, FaultyDisk, Log, Options, Position, SyncPoint, Urgency};

/// Segment size, small enough for several segments in a short test run.
const SEGMENT_BYTES: u64 = 3000;

/// Number of consecutive crashes per test case. After each crash, the log is opened again with the remaining data.
const CRASHES: u64 = 3;

#[derive(Clone, Copy)]
struct Case {
    seed: u64,
    durability: Durability,
    ignored: Option<SyncPoint>,
}

/// An appended record, and the location returned by the log.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    segment: u64,
    position: Position,
    bytes: Vec<u8>,
}

/// Expected content of the log, which is compared with the actual content after each crash.
#[derive(Default)]
struct Model {
    records: Vec<Record>,
    /// Position up to which all records were committed.
    committed: Position,
    /// Position up to which all committed records are known to be synced, even with `Durability::Os`.
    synced: Position,
    /// Segments with numbers below `dropped` have been dropped. Segments below `dropping` may have been dropped,
    /// because a crash interrupted it.
    dropped: u64,
    dropping: u64,
}

struct Rng(u64);

impl Rng {
    fn random_below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % bound
    }
}

/// Result of [`Case::crash_twice`], which simulates a crash during a workload and another during the recovery.
#[derive(Debug, PartialEq, Eq)]
enum DoubleCrash {
    Crashed,
    /// The workload or the recovery finished before its crash.
    NotReached,
}

impl Case {
    /// Runs a random workload until the disk crashes, and checks the content of the log. Repeats this several times.
    fn crash(self, crash_at: u64) -> Result<(), String> {
        let mut rng = Rng(self.seed);
        let mut model = Model::default();
        let mut disk = FaultyDisk::new(self.seed ^ crash_at);
        for crash in 0..CRASHES {
            if let Some(point) = self.ignored {
                disk.ignore_sync(point);
            }
            let crash_at = if crash == 0 {
                crash_at
            } else {
                disk.operations() + rng.random_below(40)
            };
            disk.crash_at(crash_at);
            if rng.random_below(4) == 0 {
                disk.fail_sync(disk.syncs() + rng.random_below(20));
            }
            if let Some(log) = self.open(&disk, &mut model)? {
                work(&log, &mut model, &mut rng);
            }
            let power_lost = rng.random_below(2) == 0;
            if power_lost {
                disk =
                    FaultyDisk::with_content(&disk.after_power_loss(), rng.random_below(u64::MAX));
            } else {
                disk.restart();
            }
            model.crashed(power_lost && self.durability == Durability::Os);
            self.open(&disk, &mut model)?
                .ok_or("it crashed again by itself")?;
        }
        // The final check simulates another power loss, so that only synced data is certain to survive.
        let left = FaultyDisk::with_content(&disk.after_power_loss(), 0);
        self.open(&left, &mut model)?;
        Ok(())
    }

    /// Fills three segments and drops the first. Crashes during that, and again while the log is opened.
    fn crash_twice(self, first: u64, second: u64) -> Result<DoubleCrash, String> {
        let mut model = Model::default();
        let disk = FaultyDisk::new(self.seed ^ first << 8 ^ second << 16);
        disk.crash_at(first);
        if let Some(log) = self.open(&disk, &mut model)? {
            let done = (0..9).all(|byte| {
                append(&log, &mut model, vec![byte; 900]);
                commit(&log, &mut model)
            });
            if done && drop_oldest(&log, &mut model) {
                return Ok(DoubleCrash::NotReached);
            }
        }
        disk.restart();
        disk.crash_at(disk.operations() + second);
        if self.open(&disk, &mut model)?.is_some() {
            return Ok(DoubleCrash::NotReached);
        }
        model.crashed(self.durability == Durability::Os);
        let left = FaultyDisk::with_content(&disk.after_power_loss(), 0);
        self.open(&left, &mut model)?;
        Ok(DoubleCrash::Crashed)
    }

    /// Opens the log and compares its content with the expected content. Returns `None` if the disk crashed.
    fn open(self, disk: &FaultyDisk, model: &mut Model) -> Result<Option<Log>, String> {
        let options = Options {
            durability: self.durability,
            segment_bytes: SEGMENT_BYTES,
            low_space_bytes: 0,
            seed: self.seed,
            ..Options::default()
        };
        let mut records = Vec::new();
        let mut replay = |segment, record: &[u8]| {
            records.push((segment, record.to_vec()));
            Ok(())
        };
        match Log::open(Arc::new(disk.clone()), options, &mut replay, &mut |_| ()) {
            Ok(log) => {
                model.found(records, &log)?;
                Ok(Some(log))
            }
            Err(error) if error.to_string().contains("(simulated)") => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Model {
    /// Updates the expected content after a crash. After a power loss with `Durability::Os` (`synced_only`), only
    /// synced records are certain to have survived.
    fn crashed(&mut self, synced_only: bool) {
        if synced_only {
            self.committed = self.synced;
        }
    }

    /// Compares the records read from a reopened log with the expected ones. From then on, the records that were read
    /// count as committed and synced.
    fn found(&mut self, found: Vec<(u64, Vec<u8>)>, log: &Log) -> Result<(), String> {
        let end = log.committed();
        let expected_since = |oldest: u64| -> Vec<&Record> {
            let counts = |record: &&Record| record.segment >= oldest && record.position <= end;
            self.records.iter().filter(counts).collect()
        };
        let same = |expected: &[&Record]| {
            let pairs = expected
                .iter()
                .map(|record| (record.segment, &record.bytes));
            pairs.eq(found.iter().map(|(segment, bytes)| (*segment, bytes)))
        };
        if end < self.committed {
            return Err(format!(
                "{:?} was committed, but the log ends at {end:?}",
                self.committed
            ));
        }
        let oldest = [self.dropped, self.dropping]
            .into_iter()
            .find(|&oldest| same(&expected_since(oldest)));
        let Some(oldest) = oldest else {
            return Err(format!(
                "found {} records, which differ from the {} expected ones",
                found.len(),
                expected_since(self.dropped).len()
            ));
        };
        self.records
            .retain(|record| record.segment >= oldest && record.position <= end);
        (self.dropped, self.dropping) = (oldest, oldest);
        (self.committed, self.synced) = (end, end);
        Ok(())
    }
}

/// Randomly appends records, commits them and drops segments, until the disk crashes or the workload is complete.
fn work(log: &Log, model: &mut Model, rng: &mut Rng) {
    for _ in 0..40 {
        let done = match rng.random_below(20) {
            0..12 => {
                // Some records exceed a sector, a few exceed a segment.
                let length = [20, 200, 1200, 4000]
                    [(rng.random_below(40) as usize).saturating_sub(33).min(3)];
                append(
                    log,
                    model,
                    vec![rng.random_below(256) as u8; rng.random_below(length) as usize],
                );
                true
            }
            12..19 => commit(log, model),
            _ => drop_oldest(log, model),
        };
        if !done {
            return;
        }
    }
}

fn append(log: &Log, model: &mut Model, bytes: Vec<u8>) {
    let appended = log.append(&bytes, Urgency::Now);
    model.records.push(Record {
        segment: appended.segment,
        position: appended.position,
        bytes,
    });
}

/// Commits one batch. Returns `false` if the disk crashed.
fn commit(log: &Log, model: &mut Model) -> bool {
    let done = log.commit().is_ok();
    model.committed = log.committed();
    // All segments except the newest are synced, because a segment is synced before the next one is created.
    let newest = log.segment_range().1;
    let finished = model
        .records
        .iter()
        .filter(|record| record.segment < newest)
        .map(|record| record.position)
        .max();
    model.synced = model
        .synced
        .max(finished.unwrap_or_default())
        .min(model.committed);
    done
}

/// Appends the live records of the oldest segment again and drops the segment. Returns `false` if the disk crashed.
fn drop_oldest(log: &Log, model: &mut Model) -> bool {
    let (oldest, newest) = log.segment_range();
    if oldest == newest {
        return true;
    }
    let is_live = |record: &&Record| {
        record.segment == oldest && record.bytes.first().is_some_and(|byte| byte % 2 == 0)
    };
    let live_records: Vec<_> = model
        .records
        .iter()
        .filter(is_live)
        .map(|record| record.bytes.clone())
        .collect();
    for bytes in live_records {
        append(log, model, bytes);
    }
    let end = log.appended();
    while log.committed() < end {
        if !commit(log, model) {
            return false;
        }
    }
    model.dropping = oldest + 1;
    let done = log.drop_before(oldest + 1).is_ok();
    if done {
        model.dropped = oldest + 1;
        model.records.retain(|record| record.segment > oldest);
        model.synced = model.committed;
    }
    done
}

/// Simulates a crash at every disk operation of the workloads with these seeds. Returns the number of crashes.
fn crash_everywhere(durability: Durability, seeds: std::ops::Range<u64>) -> u64 {
    let mut crashes = 0;
    for seed in seeds {
        let case = Case {
            seed,
            durability,
            ignored: None,
        };
        for crash_at in 0..operations(case) {
            if let Err(error) = case.crash(crash_at) {
                panic!("seed {seed}, crash at {crash_at}: {error}");
            }
            crashes += CRASHES;
        }
    }
    crashes
}

/// Returns the number of disk operations of a workload without a crash.
fn operations(case: Case) -> u64 {
    let disk = FaultyDisk::new(case.seed);
    let mut model = Model::default();
    if let Ok(Some(log)) = case.open(&disk, &mut model) {
        work(&log, &mut model, &mut Rng(case.seed));
    }
    disk.operations()
}

#[test]
fn committed_records_survive_crashes() {
    let crashes = crash_everywhere(Durability::Fsync, 0..400);
    println!("{crashes} crashes");
    assert!(crashes > 20_000);
}

/// Crashes the process at every operation, and then the machine at every operation of the following recovery. Data in
/// the page cache must not be mistaken for durable data.
#[test]
fn committed_records_survive_crashes_during_recovery() {
    for (durability, seed) in [
        (Durability::Fsync, 1),
        (Durability::Os, 2),
        (Durability::Fsync, 3),
    ] {
        let case = Case {
            seed,
            durability,
            ignored: None,
        };
        let mut first = 0;
        while case.crash_twice(first, 0) != Ok(DoubleCrash::NotReached) {
            let mut second = 0;
            loop {
                match case.crash_twice(first, second) {
                    Ok(DoubleCrash::Crashed) => second += 1,
                    Ok(DoubleCrash::NotReached) => break,
                    Err(error) => {
                        panic!("{durability:?}, crashes at {first} and {second}: {error}")
                    }
                }
            }
            first += 1;
        }
        assert!(first > 30, "{first} operations");
    }
}

#[test]
fn without_syncs_a_power_loss_only_discards_the_end() {
    let crashes = crash_everywhere(Durability::Os, 0..120);
    println!("{crashes} crashes");
    assert!(crashes > 10_000);
}

#[test]
fn every_sync_is_necessary() {
    for point in SyncPoint::ALL {
        let durability = match point {
            SyncPoint::Finished => Durability::Os,
            _ => Durability::Fsync,
        };
        let lost = (0..200).find_map(|seed| {
            let case = Case {
                seed,
                durability,
                ignored: Some(point),
            };
            (0..operations(case)).find_map(|crash_at| {
                let error = case.crash(crash_at).err()?;
                Some(format!("seed {seed}, crash at {crash_at}: {error}"))
            })
        });
        println!("without {point:?}: {lost:?}");
        assert!(lost.is_some(), "{point:?} can be left out");
    }
}
