//! Moves declared queues, streams and partitions to this node, one at a time, until it has its share.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::StoreId;
use dunlin_router::DEAD_LETTERS_CLIENT_ID_PREFIX;
use tokio::time::{Instant, sleep};

use super::shares::{Shares, Source};
use super::stream::MoveError;
use super::target::{SessionsToMoveHere, Target};
use crate::clients::spread::{dead_letters_of, is_spread};
use crate::node::Node;

/// Time for which bridges stay in the store of a removed node, so that the sessions of clients move first.
pub const BRIDGE_DELAY: Duration = Duration::from_secs(3);

/// Interval between checks whether this node has its share.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Pause after a move, and before the next attempt if the source is busy.
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// Longest pause after a refusal by the source. Such attempts copy nothing, but can involve all nodes.
const MAX_PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(5);

/// Number of refusals by a busy source after which another session is tried. The source may wait for slow consumers.
const REFUSALS_PER_CANDIDATE: usize = 10;

/// Longest time before a move that only evens out the load is tried again. Each attempt can copy a whole backlog.
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// Moves that this node has made to even out the load.
#[derive(Default)]
struct History {
    /// Stores and sessions of the cluster. The history begins again when they change.
    scope: (Vec<StoreId>, Vec<Arc<str>>),
    /// Each session is taken once, because nodes with different configurations could pass it back and forth.
    taken: BTreeSet<String>,
    /// Sessions for which this node has run out of room during the copy.
    oversized: BTreeSet<String>,
    failures: u32,
    /// Number of refusals by busy sources since the last move.
    refusals: usize,
    retry_at: Option<Instant>,
}

/// Takes this node's share for as long as it runs. Unless `may_balance`, sessions only move at the request of an
/// operator, and out of the store of a removed node.
pub(super) async fn take_share(target: &Rc<Target>, may_balance: impl Fn() -> bool) {
    let node = &target.node;
    let mut history = History::default();
    let mut pause = CHECK_INTERVAL;
    loop {
        if pause == CHECK_INTERVAL && history.failures == 0 {
            node.ticks().next_poll(CHECK_INTERVAL).await;
        } else {
            sleep(pause).await;
        }
        pause = CHECK_INTERVAL;
        if !target.has_room() {
            continue;
        }
        let may_balance = may_balance() || node.moves().is_rebalancing();
        let Some(client_id) = choose(node, &mut history, may_balance) else {
            continue;
        };
        let owner = |client_id: &str| node.directory().owner_of_client(client_id);
        let Some(from) = owner(&client_id) else {
            continue;
        };
        let mut spread = vec![client_id.clone()];
        spread.extend(
            dead_letters_of(&client_id).filter(|dead_letters| owner(dead_letters) == Some(from)),
        );
        // The removal of a node must end even if the budgets are full, but must not fill the disk over and over.
        let is_removed = store_of(node, &client_id)
            .and_then(|store| node.moves().time_movable_after_node_removal(store))
            .is_some();
        // Without its dead letters, a queue can't run, and so its workers can't free any of the budget.
        let is_required = is_removed || client_id.starts_with(DEAD_LETTERS_CLIENT_ID_PREFIX);
        let wanted = SessionsToMoveHere {
            spread,
            may_exceed_budget: is_required && !history.oversized.contains(&client_id),
            follows_failure: history.failures > 0,
            ..SessionsToMoveHere::default()
        };
        let started = Instant::now();
        match target.take_sessions(from, wanted).await {
            Ok(0) => history.back_off(),
            Ok(_) => {
                tracing::info!(node = %from, client_id, "moved a queue, stream or partition to this node");
                history.taken.insert(client_id);
                history.failures = 0;
                history.refusals = 0;
                pause = SHORT_PAUSE;
            }
            Err(MoveError::Busy) => {
                history.refusals += 1;
                let rounds = history.refusals.div_ceil(REFUSALS_PER_CANDIDATE) as u32;
                pause = MAX_PAUSE_AFTER_REFUSAL.min(4 * SHORT_PAUSE * rounds);
            }
            // A new node gets its replica within seconds, and nothing is copied until then.
            Err(MoveError::NoReplica) if started.elapsed() < CHECK_INTERVAL => {}
            Err(error) => {
                tracing::info!(node = %from, client_id, %error, "cannot move a queue, stream or partition to this node, retrying later");
                history.back_off();
                pause = 2 * CHECK_INTERVAL;
                // Required moves ignore the backoff.
                if matches!(error, MoveError::TooLarge) {
                    pause = MAX_PAUSE_AFTER_REFUSAL.min(pause * history.failures);
                } else if matches!(error, MoveError::NoRoom) && target.router.is_storage_low() {
                    history.oversized.insert(client_id);
                    pause = MAX_BACKOFF.min(started.elapsed().saturating_mul(history.failures));
                }
            }
        }
    }
}

/// Returns the client ID of the next session to move here.
fn choose(node: &Node, history: &mut History, may_balance: bool) -> Option<String> {
    let stores = node.moves().cluster_session_stores();
    let own = node
        .store_id()
        .filter(|own| stores.permanent.contains(own) && !stores.owners.is_empty())?;
    let scope = (stores.permanent.clone(), node.moves().spread.runnable());
    if history.scope != scope {
        *history = History {
            scope,
            ..History::default()
        };
    }
    let runnable = &history.scope.1;
    let placed = Vec::from_iter(
        runnable
            .iter()
            .filter_map(|client_id| Some((&**client_id, store_of(node, client_id)?))),
    );

    // A queue can't run without its dead letters, which a failure can leave behind. A bridge without partitions always
    // moves ahead of them.
    let running = node.moves().running();
    let bridges = running
        .iter()
        .map(|client_id| &**client_id)
        .filter(|client_id| !is_spread(client_id) && store_of(node, client_id) == Some(own));
    let here = placed.iter().filter(|(_, store)| *store == own);
    let missing_dead_letters = here
        .map(|(client_id, _)| *client_id)
        .chain(bridges)
        .filter_map(dead_letters_of)
        .filter(|client_id| store_of(node, client_id).is_some_and(|store| store != own));
    let mut candidates = Vec::from_iter(missing_dead_letters);

    // The numbers only count if all sessions exist, and no store is about to return to its node.
    let is_settled =
        placed.len() == runnable.len() && stores.owners.len() == stores.permanent.len();
    let may_balance =
        may_balance && is_settled && history.retry_at.is_none_or(|at| at <= Instant::now());
    let source =
        |client_id: &str, store| match stores.abandoned.iter().find(|(other, _)| *other == store) {
            Some((_, since)) if since.elapsed() > 2 * BRIDGE_DELAY => Some(Source::RemovedLongAgo),
            Some((_, since)) => (since.elapsed() > BRIDGE_DELAY).then_some(Source::Removed),
            None => (may_balance && !history.taken.contains(client_id)).then_some(Source::Member),
        };
    let shares = Shares::new(&placed, stores.permanent.len());
    candidates.extend(shares.candidates(own, source).into_iter().map(String::from));
    // The store of a removed node serves several nodes at a time, so a refusal can mean that another one was first.
    let refused = if stores.abandoned.is_empty() {
        history.refusals / REFUSALS_PER_CANDIDATE
    } else {
        history.refusals
    };
    // Another one is tried after a failure, because a single backlog may be too large for this node.
    let skipped = history.failures as usize + refused;
    let turn = skipped.checked_rem(candidates.len())?;
    Some(candidates.swap_remove(turn))
}

fn store_of(node: &Node, client_id: &str) -> Option<StoreId> {
    let client = node.directory().client_hash(client_id)?;
    Some(node.directory().session(client)?.store)
}

impl History {
    fn back_off(&mut self) {
        let backoff = CHECK_INTERVAL.saturating_mul(2_u32.saturating_pow(self.failures));
        self.retry_at = Some(Instant::now() + backoff.min(MAX_BACKOFF));
        self.failures = self.failures.saturating_add(1);
    }
}
