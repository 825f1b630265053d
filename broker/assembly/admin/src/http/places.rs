//! Limits the number of connections that the main thread serves, and decides which one makes room for a new one.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, SetOnce};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::budget::Reservation;

/// Maximum number of connections that the main thread serves without a [`Reservation`].
const MAX_PLACES: usize = 128;
/// Number of taken places above which connections end after a publish request. Otherwise, the idle connections that a
/// burst leaves behind would take all places.
const MAX_PLACES_FOR_REUSE: usize = MAX_PLACES * 3 / 4;
/// Maximum size of a response that needs no reservation while its connection has a place.
const MAX_UNRESERVED_RESPONSE_BYTES: u64 = 64 << 10;

/// Places of the connections that the main thread serves.
#[derive(Default)]
pub struct Places {
    /// Connections that count towards [`MAX_PLACES`], oldest first. Locked before [`Place::request`].
    holders: Mutex<Vec<Weak<Place>>>,
    /// Notified when a connection has ended, or has got a reservation.
    changed: Notify,
}

/// Claim of a connection on the main thread. The requests on the connection have it as an extension.
pub struct Place {
    places: Arc<Places>,
    is_authenticated: AtomicBool,
    closed: SetOnce<()>,
    request: Mutex<PublishRequest>,
}

/// State of the publish request on a connection.
#[derive(Default)]
struct PublishRequest {
    head_bytes: usize,
    /// Reservations for the request and its reply. With them, the connection can continue without a place.
    reservations: Vec<Reservation>,
    reply_deadline: Option<Instant>,
}

impl Places {
    /// Returns the place for a new connection. If all are taken, a connection with a reservation gives up its place, or
    /// else the oldest unauthenticated one is closed. If all are authenticated, the new one waits.
    pub async fn take(self: &Arc<Self>) -> Arc<Place> {
        while !self.make_room() {
            // In a burst, the newest connections have not read their requests yet.
            yield_now().await;
            if !self.make_room() && !self.close_oldest_unauthenticated() {
                self.changed.notified().await;
            }
        }
        let place = Arc::new(Place {
            places: self.clone(),
            is_authenticated: AtomicBool::new(false),
            closed: SetOnce::new(),
            request: Mutex::default(),
        });
        self.holders.lock().push(Arc::downgrade(&place));
        place
    }

    /// Returns whether a place is free, or could be taken from a connection that has a reservation.
    fn make_room(&self) -> bool {
        let mut holders = self.holders.lock();
        if holders.len() < MAX_PLACES {
            return true;
        }
        let needs_none =
            |holder: &Weak<Place>| holder.upgrade().is_none_or(|place| place.is_reserved());
        let found = holders.iter().position(needs_none);
        found.map(|index| holders.remove(index)).is_some()
    }

    /// Closes the oldest connection without an authenticated request. Returns whether there was one.
    fn close_oldest_unauthenticated(&self) -> bool {
        let holders = self.holders.lock();
        let oldest = holders
            .iter()
            .filter_map(Weak::upgrade)
            .find(|place| !place.is_authenticated.load(Relaxed));
        drop(holders);
        oldest.inspect(|place| place.close()).is_some()
    }
}

impl Place {
    /// Protects the connection from being closed for a new one.
    pub fn set_authenticated(&self) {
        self.is_authenticated.store(true, Relaxed);
    }

    /// Frees the place, and tells the tasks of the connection that it ends.
    pub fn close(&self) {
        let _ = self.closed.set(());
        let mut holders = self.places.holders.lock();
        holders.retain(|holder| !std::ptr::eq(holder.as_ptr(), self));
        self.places.changed.notify_one();
    }

    /// Waits until the connection has ended, or must end.
    pub async fn wait_until_closed(&self) {
        self.closed.wait().await;
    }

    /// Starts a publish request whose headers have `head_bytes`.
    pub fn start_publish(&self, head_bytes: usize) {
        self.request.lock().head_bytes = head_bytes;
    }

    /// Returns the size of the headers of the current publish request.
    pub fn head_bytes(&self) -> usize {
        self.request.lock().head_bytes
    }

    /// Keeps a reservation for the current publish request until its response needs none.
    pub fn hold(&self, reservation: Reservation) {
        self.request.lock().reservations.push(reservation);
        self.places.changed.notify_one();
    }

    /// Returns whether the current request has a reservation.
    pub fn is_reserved(&self) -> bool {
        !self.request.lock().reservations.is_empty()
    }

    /// Sets the time until which the current request waits for its reply. The connection may outlive its usual lifetime
    /// for that.
    pub fn set_reply_deadline(&self, deadline: Instant) {
        self.request.lock().reply_deadline = Some(deadline);
    }

    /// Returns the time until which the current request waits for its reply, if it does.
    pub fn reply_deadline(&self) -> Option<Instant> {
        self.request.lock().reply_deadline
    }

    /// Ends a publish request. Returns whether the connection may take further requests. If not, it must be closed after
    /// the response, and keeps its reservations until then.
    pub fn finish_publish(&self, response_bytes: u64) -> bool {
        let holders = self.places.holders.lock();
        let has_place = holders
            .iter()
            .any(|holder| std::ptr::eq(holder.as_ptr(), self));
        let is_reusable = has_place
            && holders.len() <= MAX_PLACES_FOR_REUSE
            && response_bytes <= MAX_UNRESERVED_RESPONSE_BYTES;
        let mut request = self.request.lock();
        request.reply_deadline = None;
        if is_reusable {
            request.reservations.clear();
        }
        is_reusable
    }
}

#[cfg(test)]
mod tests {
    use dunlin_connection::{AdmissionLimits, Admissions};

    use super::*;
    use crate::http::budget::Budget;

    #[tokio::test]
    async fn a_reservation_makes_room_before_an_unauthenticated_connection_is_closed() {
        let budget = Budget::new(Arc::default(), Admissions::new(AdmissionLimits::default()));
        let places = Arc::new(Places::default());
        let mut taken = Vec::new();
        for _ in 0..MAX_PLACES {
            taken.push(places.take().await);
        }
        taken[0].set_authenticated();
        taken[5].hold(budget.reserve_request(None, 0).unwrap());
        for _ in 0..2 {
            taken.push(places.take().await);
        }
        let closed = (0..taken.len()).filter(|index| taken[*index].closed.initialized());
        assert_eq!(Vec::from_iter(closed), [1]);

        taken[6..].iter().for_each(|place| place.close());
        assert!(taken[0].finish_publish(100));
        assert!(!taken[5].finish_publish(100));
        assert_eq!(budget.requests(), 1);
    }
}
