//! Credit for messages to another node: which publishers may send while a window is used up.
//!
//! A window limits the *level*, which is the number of bytes that the other node has not taken yet. Below the window,
//! nobody needs credit. Above it, publishers send in rounds:
//!
//! - A round begins when the level is below the window again, or when the other node has taken twice the bytes that the
//!   last round has admitted. So a level far above the window falls under any load, and publishers still make progress.
//! - The waiting publishers share a quarter of the window and the room below it, in the order of their arrival.
//! - Another quarter is for publishers that send little. They don't wait.
//!
//! The owner of a [`Credit`] measures the level. Decision 107 explains the design.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use dunlin_session::SessionId;

use crate::ports::PendingAcks;

/// Sizes of the windows for messages to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreditWindows {
    /// Most unconfirmed bytes on the link to one node. Large messages have a second window of this size.
    pub link_bytes: usize,
    /// Maximum of `link_bytes` times the number of links. With many nodes, each link gets a smaller window.
    pub all_links_bytes: usize,
    /// Bytes in the queue for a node that takes messages from it.
    pub queue_bytes: usize,
}

impl Default for CreditWindows {
    fn default() -> Self {
        CreditWindows {
            // Enough for 400 MB/s if a confirmation takes 10 ms.
            link_bytes: 4 << 20,
            all_links_bytes: usize::MAX,
            // Messages in flight have left the queue, so it only has to last until publishers are woken.
            queue_bytes: 1 << 20,
        }
    }
}

/// Publishers that send or wait while one window is used up. Dropping it ends all waits.
#[derive(Default)]
pub struct Credit {
    // A connection waits with one message at a time. Each round removes the waits that were given up.
    waiting: VecDeque<Waiter>,
    // Bounded by the bytes of a round, or by the connected publishers while the node is silent.
    turns: HashMap<SessionId, Turn>,
    round: Round,
}

struct Waiter {
    publisher: SessionId,
    bytes: usize,
    wait: Weak<PendingAcks>,
}

/// Share of a publisher in the current round.
#[derive(Default)]
struct Turn {
    /// 0 if the publisher has not waited.
    granted_bytes: usize,
    used_bytes: usize,
    /// Alive until the publisher has tried its message again.
    wait: Weak<PendingAcks>,
}

#[derive(Default)]
struct Round {
    admitted_bytes: usize,
    /// Part of `admitted_bytes` from publishers that have not waited.
    sparse_bytes: usize,
    taken_bytes: usize,
}

impl Credit {
    /// Returns whether publishers must [request](Credit::request) credit.
    pub fn is_needed(&self, level: usize, window: usize) -> bool {
        level >= window || !self.waiting.is_empty()
    }

    /// Admits a message, or returns a wait that is complete when its publisher may request credit again.
    pub fn request(
        &mut self,
        publisher: SessionId,
        bytes: usize,
        window: usize,
    ) -> Option<Arc<PendingAcks>> {
        let turn = self.turns.get(&publisher);
        let granted = turn.map_or(0, |turn| turn.granted_bytes);
        let used = turn.map_or(0, |turn| turn.used_bytes);
        let is_admitted = if granted > 0 {
            used == 0 || used + bytes <= granted
        } else {
            used + bytes <= window / 256 && self.round.sparse_bytes + bytes <= window / 4
        };
        if !is_admitted {
            let wait = Arc::<PendingAcks>::default();
            wait.expect_one_more_ack();
            self.waiting.push_back(Waiter {
                publisher,
                bytes,
                wait: Arc::downgrade(&wait),
            });
            return Some(wait);
        }
        self.turns.entry(publisher).or_default().used_bytes += bytes;
        self.round.admitted_bytes += bytes;
        if granted == 0 {
            self.round.sparse_bytes += bytes;
        }
        None
    }

    /// Returns whether the message for which a publisher has waited may now be sent.
    ///
    /// A message requests the credit of several windows in a fixed order. With a turn at one of them, it has paid the
    /// earlier ones, and must not wait for them again: it would lose this turn, and might never hold all at once.
    pub fn has_turn(&self, publisher: SessionId) -> bool {
        self.turns.get(&publisher).is_some_and(Turn::is_unused)
    }

    /// Like [`Credit::request`], for a node that doesn't respond. No round will begin, so only a publisher that has
    /// sent 1/64 of the window by itself waits. The caller must bound the sum.
    pub(crate) fn request_while_silent(
        &mut self,
        publisher: SessionId,
        bytes: usize,
        window: usize,
    ) -> Option<Arc<PendingAcks>> {
        let turn = self.turns.entry(publisher).or_default();
        if turn.used_bytes >= window / 64 {
            return self.request(publisher, bytes, window);
        }
        turn.used_bytes += bytes;
        None
    }

    /// Records that the other node has taken `bytes`, which has lowered the level to `level`.
    pub fn note_taken(&mut self, bytes: usize, level: usize, window: usize) {
        self.round.taken_bytes += bytes;
        let is_earned = self.round.taken_bytes / 2 >= self.round.admitted_bytes.max(window / 4);
        if level < window || is_earned {
            self.start_round(window.saturating_sub(level) + window / 4);
        }
    }

    fn start_round(&mut self, budget: usize) {
        self.round = Round::default();
        self.waiting.retain(|waiter| waiter.wait.strong_count() > 0);
        // A publisher that is woken, but has not run yet, keeps its turn.
        self.turns.retain(|_, turn| turn.is_unused());
        let promised: usize = self.turns.values().map(|turn| turn.granted_bytes).sum();
        let mut budget = budget.saturating_sub(promised);
        let share = budget / self.waiting.len().max(1);
        while budget > 0
            && let Some(waiter) = self.waiting.pop_front()
        {
            debug_assert!(waiter.bytes > 0, "a turn without bytes admits nothing");
            let granted_bytes = share.max(waiter.bytes);
            budget = budget.saturating_sub(granted_bytes);
            waiter.wake();
            let turn = Turn {
                granted_bytes,
                used_bytes: 0,
                wait: waiter.wait,
            };
            self.turns.insert(waiter.publisher, turn);
        }
        debug_assert!(
            budget == 0 || self.waiting.is_empty(),
            "nobody waits while a round has credit left"
        );
    }
}

impl Drop for Credit {
    fn drop(&mut self) {
        self.waiting.iter().for_each(Waiter::wake);
    }
}

impl Turn {
    fn is_unused(&self) -> bool {
        self.used_bytes == 0 && self.wait.strong_count() > 0
    }
}

impl Waiter {
    fn wake(&self) {
        if let Some(wait) = self.wait.upgrade() {
            wait.confirm(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: usize = 1 << 20;
    const MESSAGE_BYTES: usize = 15_000;
    const BATCH_BYTES: usize = 64 << 10;

    /// Publishers that send whenever they may, always in the same order.
    struct Flood {
        credit: Credit,
        level: usize,
        waits: Vec<Option<Arc<PendingAcks>>>,
        sent: Vec<usize>,
    }

    impl Flood {
        fn new(publishers: usize, level: usize) -> Self {
            Flood {
                credit: Credit::default(),
                level,
                waits: vec![None; publishers],
                sent: vec![0; publishers],
            }
        }

        fn publish(&mut self, publisher: usize, bytes: usize) -> Option<Arc<PendingAcks>> {
            let publisher = SessionId::from_u64(publisher as u64);
            if self.credit.is_needed(self.level, WINDOW)
                && let Some(wait) = self.credit.request(publisher, bytes, WINDOW)
            {
                return Some(wait);
            }
            self.level += bytes;
            None
        }

        /// Lets the other node take a batch, and all publishers send until they wait.
        fn step(&mut self) {
            let taken = self.level.min(BATCH_BYTES);
            self.level -= taken;
            self.credit.note_taken(taken, self.level, WINDOW);
            for publisher in 0..self.waits.len() {
                while self.waits[publisher].iter().all(|wait| wait.is_complete()) {
                    self.waits[publisher] = self.publish(publisher, MESSAGE_BYTES);
                    self.sent[publisher] += usize::from(self.waits[publisher].is_none());
                }
            }
        }
    }

    #[test]
    fn any_number_of_publishers_keeps_the_window_full_and_takes_turns() {
        for publishers in [1, 10, 500] {
            let mut flood = Flood::new(publishers, 0);
            for _ in 0..2_000 {
                flood.step();
                assert!((WINDOW / 2..2 * WINDOW).contains(&flood.level));
            }
            let mean = flood.sent.iter().sum::<usize>() / publishers;
            assert!(flood.sent.iter().all(|sent| *sent >= mean / 2));
        }
    }

    #[test]
    fn a_high_level_falls_at_half_the_speed_of_the_receiver() {
        let mut flood = Flood::new(10, 20 * WINDOW);
        for _ in 0..40 * WINDOW / BATCH_BYTES {
            flood.step();
        }
        assert!(flood.level < 2 * WINDOW, "{}", flood.level);
        assert!(flood.sent.iter().all(|sent| *sent > 0));
    }

    #[test]
    fn a_bystander_does_not_wait() {
        let mut flood = Flood::new(500, 0);
        for _ in 0..200 {
            flood.step();
            assert!(flood.publish(1_000, 100).is_none());
        }
    }

    #[test]
    fn sparse_publishers_are_bounded_in_sum() {
        let mut flood = Flood::new(0, WINDOW);
        let admitted = (0..1_000).filter(|publisher| flood.publish(*publisher, 1_024).is_none());
        assert_eq!(admitted.count(), WINDOW / 4 / 1_024);
    }

    #[test]
    fn only_a_flood_waits_for_a_silent_node() {
        let mut credit = Credit::default();
        let mut is_admitted = |publisher, bytes| {
            credit
                .request_while_silent(SessionId::from_u64(publisher), bytes, WINDOW)
                .is_none()
        };
        for _ in 0..10 {
            assert!((1..=10_000).all(|device| is_admitted(device, 1_000)));
        }
        assert!(is_admitted(10_001, WINDOW));
        assert!(!is_admitted(10_001, 1_000));
    }

    #[test]
    fn a_message_larger_than_the_window_keeps_its_turn_until_it_is_sent() {
        let mut flood = Flood::new(0, WINDOW);
        drop(flood.publish(1, 9 * WINDOW));
        let wait = flood.publish(2, 9 * WINDOW).expect("the window is used up");
        for _ in 0..2 {
            flood.credit.note_taken(1, WINDOW - 1, WINDOW);
            assert!(wait.is_complete());
        }
        assert!(flood.publish(2, 9 * WINDOW).is_none());
        let wait = flood.publish(2, 9 * WINDOW).expect("the turn is used up");
        drop(flood);
        assert!(wait.is_complete());
    }
}
