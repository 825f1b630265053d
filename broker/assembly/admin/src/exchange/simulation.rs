//! Runs the exchange between several nodes, with a simulated clock, lost messages and restarts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::audit::AuditEntry;
use dunlin_audit::budget::Budget;
use dunlin_audit::entry::format_id;
use dunlin_audit::store::{Batch, Progress, Store};
use dunlin_log::MemoryDisk;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep};

use super::rounds::{Ask, Data, Exchange, Merged, Network};
use super::schedule::{Members, Peer, Policy};
use super::{audit, history};
use crate::context::records::{Export, Point, Records};
use dunlin_audit::AuditTrail;

const NODES: u64 = 4;
const TRAIL_BYTES: u64 = 16 << 20;

struct World {
    random: Cell<u64>,
    loss_percent: Cell<u64>,
    began: Instant,
    /// The running process of each node.
    processes: RefCell<Vec<Option<Rc<Process>>>>,
}

struct Process {
    id: String,
    world: Rc<World>,
    origin: u64,
    sequence: Cell<u64>,
    records: RefCell<Records>,
    trail: RefCell<Store>,
}

impl World {
    fn random_below(&self, limit: u64) -> u64 {
        let next = self.random.get().wrapping_mul(6_364_136_223_846_793_005);
        self.random.set(next.wrapping_add(1));
        (next >> 33) % limit
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn process(&self, node: usize) -> Option<Rc<Process>> {
        self.processes.borrow()[node].clone()
    }

    /// Starts a node, which runs until the result is dropped.
    fn start(self: &Rc<Self>, node: usize, disk: &MemoryDisk) -> JoinSet<()> {
        let store = Store::open(Arc::new(disk.clone()), Arc::default()).unwrap();
        let process = Rc::new(Process {
            id: node.to_string(),
            world: self.clone(),
            origin: self.random_below(1 << 31),
            sequence: Cell::new(0),
            records: RefCell::default(),
            trail: RefCell::new(store),
        });
        self.processes.borrow_mut()[node] = Some(process.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn_local(async move {
            let history = process.exchange(&process.records);
            let trail = process.exchange(&process.trail);
            tokio::join!(
                history.run(|| history::INTERVAL),
                trail.run(|| audit::INTERVAL)
            );
        });
        tasks
    }

    /// Delays a message, or loses it.
    async fn transmit(&self) {
        if self.random_below(100) < self.loss_percent.get() {
            pending::<()>().await;
        }
        sleep(Duration::from_millis(self.random_below(50))).await;
    }
}

impl Process {
    fn exchange<'a, D>(&'a self, data: &'a D) -> Exchange<'a, D, Self> {
        Exchange {
            data,
            network: self,
        }
    }

    /// Records a sample and an audit entry.
    fn work(&self) {
        let sample = Point {
            samples: 1,
            ..Point::default()
        };
        self.records
            .borrow_mut()
            .own
            .series
            .add(self.world.now(), sample);
        self.sequence.set(self.sequence.get() + 1);
        let entry = AuditEntry {
            id: format_id(self.origin, self.sequence.get()),
            ..AuditEntry::default()
        };
        let budget = Budget::ALL[self.world.random_below(2) as usize];
        self.trail
            .borrow_mut()
            .append(budget, &[entry], TRAIL_BYTES)
            .unwrap();
    }

    fn entry_ids(&self) -> Vec<String> {
        let segments = self.trail.borrow().segments();
        let entries = segments.iter().flat_map(|file| file.entries().unwrap());
        let mut ids = Vec::from_iter(entries.map(|entry| entry.id));
        ids.sort();
        ids
    }
}

/// A kind of data whose requests a simulated node answers.
trait Served: Data {
    async fn answer(process: &Process, request: Self::Request) -> Self::Reply;
}

impl<D: Served> Network<D> for Process {
    async fn members(&self) -> Option<Members> {
        let ids = (0..NODES).map(|node| node.to_string());
        let others = ids.filter(|id| *id != self.id).map(|id| Peer {
            name: id.clone(),
            id,
            status: "ready".into(),
            is_instance: false,
        });
        Some(Members {
            own_id: self.id.clone(),
            others: others.collect(),
        })
    }

    async fn send(&self, node: &str, request: D::Request) -> Option<D::Reply> {
        self.world.transmit().await;
        let other = self.world.process(node.parse().unwrap())?;
        let reply = D::answer(&other, request).await;
        self.world.transmit().await;
        Some(reply)
    }
}

impl Served for RefCell<Records> {
    async fn answer(process: &Process, request: history::Request) -> Export {
        request.answer(&process.records.borrow(), &process.id, process.world.now())
    }
}

/// Like [`AuditTrail`], but without its threads.
impl Data for RefCell<Store> {
    const POLICY: Policy = AuditTrail::POLICY;
    type Request = (Progress, Option<String>);
    type Reply = Option<Batch>;

    async fn request(&self, ask: Ask<'_>) -> Option<Self::Request> {
        Some((
            self.borrow().progress(),
            ask.announces.then(|| ask.own_id.into()),
        ))
    }

    async fn merge(&self, _: Ask<'_>, reply: Option<Batch>) -> Merged {
        let Some(batch) = reply else {
            return Merged::Complete;
        };
        self.borrow_mut().import(&batch, TRAIL_BYTES).unwrap();
        Merged::Partial
    }
}

impl Served for RefCell<Store> {
    async fn answer(process: &Process, (progress, announcer): Self::Request) -> Option<Batch> {
        if let Some(node) = &announcer {
            let ask = Ask {
                node,
                ..Ask::default()
            };
            Box::pin(process.exchange(&process.trail).fetch(ask)).await;
        }
        process.trail.borrow().next_batch(&progress).unwrap()
    }
}

async fn simulate(seed: u64) {
    let world = Rc::new(World {
        random: Cell::new(seed),
        loss_percent: Cell::new(20),
        began: Instant::now(),
        processes: RefCell::new(vec![None; NODES as usize]),
    });
    let mut disks = Vec::from_iter((0..NODES).map(|_| MemoryDisk::default()));
    let nodes = 0..disks.len();
    let mut tasks = Vec::from_iter(nodes.clone().map(|node| world.start(node, &disks[node])));
    for _ in 0..60 {
        let node = world.random_below(NODES) as usize;
        match (world.process(node), world.random_below(8)) {
            (None, choice) => {
                if choice < 2 {
                    disks[node] = MemoryDisk::default();
                }
                tasks[node] = world.start(node, &disks[node]);
            }
            (Some(_), 0) => {
                tasks[node].shutdown().await;
                world.processes.borrow_mut()[node] = None;
            }
            (Some(process), choice) => {
                process.work();
                if choice > 3 {
                    process.exchange(&process.trail).announce().await;
                }
            }
        }
        sleep(Duration::from_millis(world.random_below(2000))).await;
    }

    // Without losses, one interval brings everything that any node has to all of them, exactly once.
    world.loss_percent.set(0);
    for node in nodes.clone().filter(|&node| world.process(node).is_none()) {
        tasks[node] = world.start(node, &disks[node]);
    }
    let processes = Vec::from_iter(nodes.filter_map(|node| world.process(node)));
    processes.iter().for_each(|process| process.work());
    let all = BTreeSet::from_iter(processes.iter().flat_map(|process| process.entry_ids()));
    let now = world.now();
    let last_sample = processes[0].records.borrow().own.series.last_sample_ms(now);
    assert!(last_sample.is_some());
    sleep(audit::INTERVAL + Duration::from_secs(15)).await;
    for process in &processes {
        assert!(process.entry_ids().iter().eq(&all), "seed {seed}");
        let records = process.records.borrow();
        assert!(records.missing().is_empty(), "seed {seed}");
        for copy in records.copies.values() {
            assert_eq!(
                copy.record.series.last_sample_ms(now),
                last_sample,
                "seed {seed}"
            );
        }
    }

    // An announced entry outlives its node. That node gets its trail and history back, although only one other runs.
    processes[0].work();
    processes[0].exchange(&processes[0].trail).announce().await;
    sleep(2 * history::INTERVAL).await;
    let last_sample = processes[0]
        .records
        .borrow()
        .own
        .series
        .last_sample_ms(world.now());
    for (node, tasks) in tasks.iter_mut().enumerate().take(3) {
        tasks.shutdown().await;
        world.processes.borrow_mut()[node] = None;
    }
    tasks[0] = world.start(0, &MemoryDisk::default());
    sleep(2 * history::INTERVAL).await;
    let restarted = world.process(0).unwrap();
    assert_eq!(restarted.entry_ids().len(), all.len() + 1, "seed {seed}");
    let restored = restarted
        .records
        .borrow()
        .own
        .series
        .last_sample_ms(world.now());
    assert_eq!(restored, last_sample, "seed {seed}");
    // The processes and the world refer to each other.
    world.processes.take();
}

#[tokio::test(start_paused = true)]
async fn nodes_converge_after_losses_and_restarts() {
    for seed in 0..30 {
        LocalSet::new().run_until(simulate(seed)).await;
    }
}
