//! Choice of the sessions that move to this node, and of their pace.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{NodeId, StoreId};
use dunlin_router::{Dispatch, Session};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::source::{FORCED_MOVE_DELAY, MAX_SESSIONS};
use super::spreading;
use super::stream::MoveStream;
use super::target::{SessionsToMoveHere, Target};
use crate::clients::moves::Stores;
use crate::clients::spread::{dead_letters_of, is_spread};
use crate::frames::moves::MoveFrame;
use crate::node::Node;

pub use super::spreading::BRIDGE_DELAY;

/// Interval between checks for sessions to move.
const TICK: Duration = Duration::from_millis(100);
/// Pause after a batch that has moved sessions, unless moves are hurried, and after a batch that has failed.
const PAUSE: Duration = Duration::from_secs(1);
/// Moves persistent sessions to this node. Never returns. Must run on the thread of
/// [`serve_peers`](crate::serve_peers).
///
/// A client's session moves here once this node has relayed the client for the duration that `relay_time_before_move`
/// returns. If that is `None`, sessions only follow their clients after [`expedite_session_moves`] or the removal of a node.
/// This node also takes its share of the sessions of removed nodes. `prepare` must apply this node's access rules to a
/// new session. Unless the duration is `None`, this node also takes queues, streams and partitions from nodes with more.
pub async fn move_sessions_here(
    node: Arc<Node>,
    dispatch: Rc<RefCell<Dispatch>>,
    relay_time_before_move: impl Fn() -> Option<Duration>,
    prepare: impl Fn(&Arc<Session>) + 'static,
) {
    let router = dispatch.borrow().router().clone();
    let target = Rc::new(Target {
        node: node.clone(),
        router,
        dispatch,
        prepare: Box::new(prepare),
    });
    tokio::select! {
        biased;
        () = move_batches(&target, &relay_time_before_move) => {}
        () = spreading::take_share(&target, || relay_time_before_move().is_some()) => {}
    }
}

/// Moves the sessions of clients and bridges.
async fn move_batches(target: &Rc<Target>, relay_time_before_move: impl Fn() -> Option<Duration>) {
    let node = &target.node;
    loop {
        let moves = node.moves();
        let has_relays = relay_time_before_move().is_some() && moves.relays.has_waiting();
        if has_relays || moves.is_move_delay_suspended() {
            node.ticks().next(TICK).await;
        } else {
            node.ticks().next_poll(TICK).await;
        }
        let mut needs_pause = false;
        let batches = choose_sessions_to_move_here(target, relay_time_before_move())
            .await
            .into_iter()
            .map(|(from, wanted)| {
                let target = target.clone();
                (
                    from,
                    spawn_local(async move { target.take_sessions(from, wanted).await }),
                )
            });
        for (from, batch) in batches.collect::<Vec<_>>() {
            match batch.await {
                Ok(Ok(count)) => {
                    needs_pause |= count > 0 && !node.moves().is_move_delay_suspended()
                }
                Ok(Err(error)) => {
                    tracing::info!(node = %from, %error, "cannot move persistent sessions from another node to this one, retrying later");
                    needs_pause = true;
                }
                // The task has panicked, which was already reported.
                Err(_) => return,
            }
        }
        if needs_pause {
            sleep(PAUSE).await;
        }
    }
}

/// For the next minute, makes every node take over the session of a relayed client without the usual delay. Call it
/// when clients are about to change their nodes. Returns `false` if sessions cannot move at the moment.
pub async fn expedite_session_moves(node: &Node) -> bool {
    let owners = node.moves().cluster_session_stores().owners;
    for owner in owners.iter().filter(|it| **it != node.id()) {
        let call = async {
            MoveStream::open(node, *owner)
                .await?
                .call(MoveFrame::Hurry {})
                .await
        };
        if call.await.is_err() {
            return false;
        }
    }
    node.moves().begin_rebalance();
    !owners.is_empty()
}

/// Returns the sessions of the next batches, by the node that has them.
async fn choose_sessions_to_move_here(
    target: &Target,
    relay_time_before_move: Option<Duration>,
) -> BTreeMap<NodeId, SessionsToMoveHere> {
    let (node, moves) = (&target.node, target.node.moves());
    let stores = moves.cluster_session_stores();
    let mut bridges = moves.take_bridges_to_move_here();
    bridges.retain(|client_id| !is_spread(client_id));
    let mut batches = BTreeMap::<_, SessionsToMoveHere>::new();
    let Some(own) = node.store_id().filter(|it| stores.permanent.contains(it)) else {
        return batches;
    };
    if stores.owners.is_empty() || !target.has_room() {
        return batches;
    }
    if !stores.abandoned.is_empty() {
        moves.suspend_move_delay();
    }
    let directory = node.directory();
    let relay_time_before_move = if moves.is_move_delay_suspended() {
        Some(Duration::ZERO)
    } else {
        relay_time_before_move
    };
    for relay in relay_time_before_move.map_or_else(Vec::new, |relay_time_before_move| {
        moves
            .relays
            .take_waiting(relay_time_before_move, MAX_SESSIONS)
    }) {
        if let Some(owner) = directory
            .owner_of_client(&relay.client_id)
            .filter(|it| *it != node.id())
        {
            batches.entry(owner).or_default().relays.push(relay);
        }
    }
    if let Some(&(store, since)) = stores.abandoned.first()
        && let Some(owner) = directory.owner(store)
        && let Some(view) = node.view().await
    {
        let state = &view.state;
        let totals = state
            .stores()
            .map(|(id, _)| (id, state.session_count(id) as u64));
        let counts = count_sessions(totals.collect(), &moves.spread.runnable(), |client_id| {
            Some(state.session(directory.client_hash(client_id)?)?.store)
        });
        let spare = session_count_to_take_over(
            &counts,
            &stores,
            own,
            store,
            since.elapsed() > FORCED_MOVE_DELAY,
        );
        if spare > 0 {
            batches.entry(owner).or_default().spare = spare;
        }
    }
    // Ask the stores of all removed nodes for the sessions of bridges and declared queues, not only the first store. A
    // dead letter queue in one store may be unable to move until the queue that feeds it has left another store.
    let due = stores
        .abandoned
        .iter()
        .filter(|(_, since)| since.elapsed() > BRIDGE_DELAY);
    for owner in due.filter_map(|(store, _)| directory.owner(*store)) {
        for id in bridges
            .iter()
            .filter(|id| directory.owner_of_client(id) == Some(owner))
        {
            batches
                .entry(owner)
                .or_default()
                .bridges
                .push(id.to_string());
        }
    }
    batches
}

/// Subtracts the `spread` sessions and their dead letters from the number of sessions in each store.
///
/// Spread sessions only move by name, one at a time. A batch that asked for their number would stay empty, and would
/// involve all nodes at every tick until the last of them has moved.
fn count_sessions(
    mut counts: HashMap<StoreId, u64>,
    spread: &[Arc<str>],
    store_of: impl Fn(&str) -> Option<StoreId>,
) -> HashMap<StoreId, u64> {
    let mut excluded = HashSet::new();
    for client_id in spread {
        excluded.insert(client_id.to_string());
        excluded.extend(dead_letters_of(client_id));
    }
    for client_id in &excluded {
        if let Some(store) = store_of(client_id)
            && let Some(count) = counts.get_mut(&store)
        {
            *count = count.saturating_sub(1);
        }
    }
    counts
}

/// Returns how many sessions the store `own` should take from `from`, the store of a removed node, so that the stores
/// of the remaining nodes end up with about the same number. If the move `is_overdue`, the result has a minimum,
/// because other nodes may be unable to take their share.
fn session_count_to_take_over(
    counts: &HashMap<StoreId, u64>,
    stores: &Stores,
    own: StoreId,
    from: StoreId,
    is_overdue: bool,
) -> u64 {
    debug_assert!(
        stores.permanent.contains(&own),
        "only permanent stores take sessions"
    );
    debug_assert!(
        !stores.permanent.contains(&from),
        "only abandoned stores are shared out"
    );
    let count = |store: &StoreId| counts.get(store).copied().unwrap_or(0);
    let all = stores
        .permanent
        .iter()
        .chain([&from])
        .map(count)
        .sum::<u64>();
    let even = all.div_ceil(stores.permanent.len() as u64);
    let share = even.saturating_sub(count(&own));
    // If the sessions have waited too long, take at least a tenth of a batch, even if this node has its share. So few
    // sessions hardly disturb the even distribution over the nodes.
    share
        .max(if is_overdue {
            MAX_SESSIONS as u64 / 10
        } else {
            0
        })
        .min(count(&from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_streams_and_dead_letters_are_not_requested_in_batches() {
        let [own, removed] = [1, 2].map(|id| StoreId::new(id).expect("a non-zero ID"));
        let stores = Stores {
            permanent: vec![own],
            ..Stores::default()
        };
        let client_ids = ["$queue.jobs", "$dead.jobs", "$stream.log", "sensor"];
        let spread = ["$queue.jobs", "$stream.log"].map(Arc::<str>::from);
        let requested = |remaining: &[&str]| {
            let totals = HashMap::from([(removed, remaining.len() as u64)]);
            let counts = count_sessions(totals, &spread, |client_id| {
                let position = remaining.iter().position(|other| *other == client_id);
                position.map(|_| removed)
            });
            session_count_to_take_over(&counts, &stores, own, removed, true)
        };
        assert_eq!(requested(&client_ids), 1);
        assert_eq!(requested(&client_ids[..3]), 0);
    }

    #[test]
    fn the_sessions_of_a_removed_node_fill_up_the_emptiest_stores() {
        let [a, b, c, removed] = [1, 2, 3, 4].map(|id| StoreId::new(id).expect("an ID"));
        let stores = Stores {
            permanent: vec![a, b, c],
            ..Stores::default()
        };
        let counts = HashMap::from([(a, 500), (b, 200), (removed, 200)]);
        let shares = |is_overdue| {
            [a, b, c]
                .map(|own| session_count_to_take_over(&counts, &stores, own, removed, is_overdue))
        };
        assert_eq!(shares(false), [0, 100, 200]);
        assert_eq!(shares(true), [25, 100, 200]);
    }
}
