//! Makes pages with a large message wait for memory, because many clients can ask for theirs at the same moment.

use std::task::Waker;
use std::time::Duration;

use dunlin_journal::{Amount, Page};
use dunlin_router::admission::large_packets::{MAX_UNRESERVED_BYTES, Reservation};
use dunlin_router::{Router, Session};
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

/// Time after which a session that no longer asks for its page loses its turn.
const TURN_TIMEOUT: Duration = Duration::from_millis(500);

/// Reservation of the one session whose turn it is. Other large pages without room wait behind it without a reservation,
/// so that they take turns with the large packets of clients and nodes.
#[derive(Default)]
pub(super) struct LargePages(Option<Turn>);

struct Turn {
    session: SessionId,
    reservation: Reservation,
    asked_at: Monotonic,
    /// Number of requests that the pager handles before the session must have asked again. `None` if it has just asked.
    requests_until_next_visit: Option<usize>,
}

impl LargePages {
    /// Returns whether a page needs [`LargePages::admit`]. Pages of small messages have about `page_bytes`.
    pub fn is_large(page: &Page, page_bytes: usize) -> bool {
        Amount::from(page).bytes > page_bytes + MAX_UNRESERVED_BYTES
    }

    /// Returns whether a large page may be read now. Otherwise, ask again after the next measurement of the memory.
    pub fn admit(&mut self, router: &Router, session: &Session, page: &Page) -> bool {
        let now = router.now().monotonic;
        let bytes = Amount::from(page).bytes as u64;
        let turn = self.0.get_or_insert_with(|| Turn {
            session: session.id,
            reservation: router.large_packets().reserve_stored(bytes, now),
            asked_at: now,
            requests_until_next_visit: None,
        });
        if turn.session != session.id {
            return router.large_packets().try_reserve_stored(bytes).is_some();
        }
        turn.asked_at = now;
        turn.requests_until_next_visit = None;
        // The pager polls, so it needs no waker.
        turn.reservation.poll_accepted(Waker::noop(), now);
        if !turn.reservation.is_admitted() {
            return false;
        }
        // The memory of a dropped reservation counts until the next measurements include the page.
        self.0 = None;
        true
    }

    /// Gives up a reservation that is no longer needed, because others wait behind it. Call it after each step of the
    /// pager, with the numbers of requests that the step has `handled` and that are still `queued`.
    pub fn end_unused_turn(&mut self, now: Monotonic, handled: usize, queued: usize) {
        self.0.take_if(|turn| {
            // With many requests or a slow disk, the timeout passes before the session can ask again.
            let remaining = turn.requests_until_next_visit.map_or(queued, |requests| {
                requests.saturating_sub(handled).min(queued)
            });
            turn.requests_until_next_visit = Some(remaining);
            // A page that fits would hold up other packets until then.
            now >= turn.asked_at + TURN_TIMEOUT && (remaining == 0 || turn.reservation.is_next())
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_router::admission::large_packets::LargePackets;

    use super::*;

    fn with_turn(packets: &Arc<LargePackets>) -> LargePages {
        LargePages(Some(Turn {
            session: SessionId::default(),
            reservation: packets.reserve_stored(1, Monotonic(0)),
            asked_at: Monotonic(0),
            requests_until_next_visit: None,
        }))
    }

    #[test]
    fn a_turn_lasts_until_the_pager_has_handled_all_queued_requests() {
        let packets = Arc::<LargePackets>::default();
        let _earlier = packets.reserve_stored(1, Monotonic(0));
        let mut pages = with_turn(&packets);
        for (ms, has_turn) in [(0, true), (1000, true), (2000, false)] {
            pages.end_unused_turn(Monotonic(ms), 64, 100);
            assert_eq!(pages.0.is_some(), has_turn);
        }
    }

    #[test]
    fn a_turn_that_holds_up_other_packets_ends_after_the_timeout() {
        let packets = Arc::<LargePackets>::default();
        let mut pages = with_turn(&packets);
        for (ms, has_turn) in [(0, true), (1000, false)] {
            pages.end_unused_turn(Monotonic(ms), 64, 100);
            assert_eq!(packets.has_waiting(), has_turn);
        }
    }
}
