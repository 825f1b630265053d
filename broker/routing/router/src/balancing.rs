//! Moves the waiting messages of shared subscriptions from offline and stalled members to idle ones, on any node.
//!
//! A message is assigned to a member when it is published, which is cheap and works as long as all members keep up. If
//! a member falls behind, its shared subscription is marked as uneven, and the [`Balancer`] checks the subscription
//! until nothing is left to move.
//!
//! A stored QoS 2 message moves neither to a clean session with QoS 2 nor to its node, unless its own session ends,
//! because it could not be sent again after a crash. Members that may read all topics of the filter are preferred, and
//! waiting messages only move to another node that has such a member.

mod donor;
mod unassigned;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use dunlin_time::Monotonic;
use tokio::time::{sleep, timeout};

use self::donor::{ForwardedMessageIds, MemberRebalancing, MoveOutcome};
use self::unassigned::UnassignedMessages;
use crate::ports::{MemberCounts, Urgency};
use crate::publish::dispatch::Dispatch;
use crate::publish::shared::has_remote_member;
use crate::router::Router;
use crate::stored_originals::SHARED_MESSAGES_ON_DISK_QUEUE_ID;
use crate::subscriptions::groups::Group;
use crate::subscriptions::subscriber::SessionTarget;

/// Interval between checks of a shared subscription in which some members may be idle while messages wait for others.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which the balancer checks shared subscriptions while it is moving their queued messages to idle members
/// on this node.
const CHECK_INTERVAL_WHILE_MOVING: Duration = Duration::from_millis(1);
/// Time that is added to the pause between checks for each checked member, so that large shared subscriptions use
/// little CPU time.
const PAUSE_PER_MEMBER: Duration = Duration::from_micros(5);
/// Interval at which this node repeats to the other nodes how many members each of its shared subscriptions has. The
/// interval is multiplied by the number of shared subscriptions divided by 1,000, rounded up.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(250);

/// Moves waiting messages of shared subscriptions from offline and stalled members to idle ones. Never returns. Only
/// one thread runs this function.
pub async fn balance_groups(dispatch: &RefCell<Dispatch>) {
    let router = dispatch.borrow().router().clone();
    let mut balancer = Balancer::default();
    loop {
        let pause = balancer.step(&router, &mut dispatch.borrow_mut());
        sleep(pause).await;
        if balancer.uneven.is_empty()
            && router.originals.is_empty()
            && !router.has_messages_for(SHARED_MESSAGES_ON_DISK_QUEUE_ID)
        {
            let added = router.subscriptions.groups.uneven.added.notified();
            match balancer.announce_at {
                Some(at) => drop(timeout(at - router.now().monotonic, added).await),
                None => added.await,
            }
        }
    }
}

#[derive(Default)]
struct Balancer {
    /// Shared subscriptions that need another check, each with whether its previous check has found an idle member.
    uneven: BTreeMap<NonZeroU32, bool>,
    /// Time of the next announcement of all shared subscriptions. `None` outside a cluster, and if there are none.
    announce_at: Option<Monotonic>,
    /// Member counts that were already announced, and needn't be repeated before `announce_at`. At most one entry for
    /// each shared subscription.
    announced: BTreeMap<NonZeroU32, MemberCounts>,
    exported: ForwardedMessageIds,
    unassigned: UnassignedMessages,
}

impl Balancer {
    /// Checks the shared subscriptions whose load may be uneven, and moves messages to idle members. Returns the
    /// minimum pause before the next step.
    fn step(&mut self, router: &Router, dispatch: &mut Dispatch) -> Duration {
        let groups = &router.subscriptions.groups;
        let now = router.now().monotonic;
        let finished = router.originals.remove_delivered_messages();
        if !finished.is_empty() {
            router.record(&finished, Urgency::Later);
        }
        if may_move_messages(router) {
            self.unassigned.offer_to_members(router, dispatch, now);
        }
        for number in groups.uneven.take_group_ids_to_rebalance() {
            self.uneven.entry(number).or_default();
            // Announce the counts again even if they are unchanged: after a member has left and returned, other nodes
            // may still avoid this node.
            self.announced.remove(&number);
        }
        let mut pause = CHECK_INTERVAL;
        let mut members = 0;
        let mut changed = Vec::new();
        for (number, had_idle) in std::mem::take(&mut self.uneven) {
            let Some(group) = groups.get(number) else {
                continue;
            };
            group.clear_rebalancing_request();
            let [connected, offline] = group.connected_and_offline_members();
            members += connected.len() + offline.len();
            let (stalled, mut idle): (Vec<_>, Vec<_>) = connected
                .into_iter()
                .partition(|member| member.session.is_stalled());
            let unlimited = stalled
                .iter()
                .filter(|member| !member.flags.needs_access_check());
            group.set_stalled_member_count(unlimited.count());
            idle.retain(|member| member.session.queued_and_reserved() == 0);
            let remote = router
                .cluster()
                .map(|cluster| cluster.remote_counts(group.subscription()));
            let remote = remote.unwrap_or_default();
            let has_idle = !idle.is_empty() || remote.ready > 0;
            let outcome = if group.counts().connected + remote.connected == 0 {
                MoveOutcome::Done
            } else {
                let mut moving = MemberRebalancing {
                    router,
                    dispatch,
                    group: &group,
                    idle,
                    exported: &mut self.exported,
                };
                move_messages_to_idle_members(&mut moving, &offline, &stalled, had_idle, has_idle)
            };
            if outcome > MoveOutcome::Done {
                self.uneven.insert(number, has_idle);
            }
            if outcome == MoveOutcome::Moved {
                pause = CHECK_INTERVAL_WHILE_MOVING;
            }
            changed.push(group);
        }
        self.announce_member_counts_to_nodes(router, changed, now);
        pause + PAUSE_PER_MEMBER * members as u32
    }

    /// Announces the member counts of the shared subscriptions in `changed` to other nodes, and from time to time the
    /// counts of all shared subscriptions.
    fn announce_member_counts_to_nodes(
        &mut self,
        router: &Router,
        changed: Vec<Arc<Group>>,
        now: Monotonic,
    ) {
        let Some(cluster) = router.cluster() else {
            return;
        };
        let mut groups = changed;
        if self.announce_at.is_none_or(|at| at <= now) {
            groups = router.subscriptions.groups.all();
            self.announced.clear();
            let interval = ANNOUNCE_INTERVAL * groups.len().div_ceil(1000) as u32;
            self.announce_at = (!groups.is_empty()).then_some(now + interval);
        }
        groups.retain(|group| has_remote_member(router, group));
        let mut counts: Vec<(&str, MemberCounts)> = Vec::new();
        for group in &groups {
            let local = group.counts();
            // The member counts of a shared subscription are only sent if they have changed. The balancer checks the
            // subscription every few milliseconds while all local members are offline or stalled, and must not send a
            // frame to the other nodes each time.
            let previous = self.announced.insert(group.number(), local);
            if previous != Some(local) {
                counts.push((group.subscription(), local));
            }
            // This node gets no event when a member connects to another node. Such a member can take over messages from
            // the local members, so schedule a check.
            if local.ready == 0 && cluster.remote_counts(group.subscription()).ready > 0 {
                self.uneven.entry(group.number()).or_default();
            }
        }
        cluster.announce_members(&counts);
    }
}

/// Moves queued messages of a shared subscription from its offline and stalled members to idle members. `has_idle` and
/// `had_idle` say whether the balancer has found an idle member in its current and in its previous check. Moving from
/// offline members requires `has_idle`; moving from stalled members requires both.
fn move_messages_to_idle_members(
    moving: &mut MemberRebalancing<'_>,
    offline: &[SessionTarget],
    stalled: &[SessionTarget],
    had_idle: bool,
    has_idle: bool,
) -> MoveOutcome {
    let router = moving.router;
    let may_move = has_idle && may_move_messages(router);
    let stalled = stalled
        .iter()
        .filter(|_| !moving.group.strategy().is_sticky());
    // Members of a shared subscription often stall briefly. A stalled member therefore keeps its queued messages unless
    // two checks in a row have found an idle member.
    let stalled = stalled.map(|member| (member, had_idle));
    let offline = offline.iter().map(|member| (member, true));
    let donors = offline.chain(stalled);
    let mut outcome = MoveOutcome::Done;
    for (donor, is_due) in Vec::from_iter(donors) {
        if router.pending_messages(&donor.session.client_id) == 0 {
            continue;
        }
        if !(may_move && is_due) {
            return outcome.max(MoveOutcome::Waiting);
        }
        outcome = outcome.max(moving.take_from(&donor.session));
        if outcome >= MoveOutcome::Exported {
            break;
        }
    }
    outcome
}

fn may_move_messages(router: &Router) -> bool {
    router.may_serve(router.now().monotonic)
        && !(router.is_store_busy() || router.is_storage_low() || router.is_shutting_down())
}
