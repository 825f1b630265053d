//! Answers health checks on the thread that accepts admin connections, also while the main thread is busy.

use std::time::Duration;

use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::http::reply::{self, BufferedReply};

/// Time after which a health check gets the previous result instead of a new one. Kubernetes waits for one second.
const UPDATE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time after which a main thread that doesn't update the results counts as hung, so that all health checks fail.
const HANG_TIMEOUT: Duration = Duration::from_secs(10);

/// Kind of health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    Liveness,
    Readiness,
    Startup,
}

impl Probe {
    pub fn from_path(path: &[u8]) -> Option<Self> {
        match path {
            b"/livez" => Some(Probe::Liveness),
            b"/readyz" => Some(Probe::Readiness),
            b"/startupz" => Some(Probe::Startup),
            _ => None,
        }
    }

    /// Recognises a health check by the first bytes of its request, if they contain the whole path.
    pub fn from_request_start(start: &[u8]) -> Option<Self> {
        let mut words = start.split(|byte| b" ?".contains(byte)).skip(1);
        let path = words.next()?;
        words.next().and(Probe::from_path(path))
    }
}

/// Results of all health checks.
#[derive(Default)]
pub struct Health {
    /// Response of the checks that succeed.
    pub ok_text: String,
    pub unstarted_reason: Option<String>,
    pub unready_reason: Option<String>,
}

impl Health {
    pub fn reply(&self, probe: Probe) -> BufferedReply {
        let failure = match probe {
            Probe::Liveness => &None,
            Probe::Readiness => &self.unready_reason,
            Probe::Startup => &self.unstarted_reason,
        };
        match failure {
            None => reply::buffered_text(StatusCode::OK, &self.ok_text),
            Some(reason) => reply::buffered_text(StatusCode::SERVICE_UNAVAILABLE, reason),
        }
    }
}

/// Passes the results of health checks from the main thread, which computes them on request, to another thread.
#[derive(Default)]
pub struct Probes {
    health: watch::Sender<Health>,
    update_requested: Notify,
    /// Time of the oldest request for an update that the main thread has not answered.
    waiting_since: Mutex<Option<Instant>>,
}

impl Probes {
    /// Answers a health check with the current result, or with the previous one if the main thread is busy.
    pub async fn reply(&self, probe: Probe) -> BufferedReply {
        let mut health = self.health.subscribe();
        let waiting_since = *self.waiting_since.lock().get_or_insert_with(Instant::now);
        self.update_requested.notify_one();
        let is_updated = timeout(UPDATE_TIMEOUT, health.changed()).await.is_ok();
        if !is_updated && waiting_since.elapsed() >= HANG_TIMEOUT {
            let seconds = waiting_since.elapsed().as_secs();
            let reason = format!("the main thread has not responded for {seconds} s");
            return reply::buffered_text(StatusCode::SERVICE_UNAVAILABLE, &reason);
        }
        self.health.borrow().reply(probe)
    }

    /// Replaces the results.
    pub fn update(&self, health: Health) {
        *self.waiting_since.lock() = None;
        self.health.send_replace(health);
    }

    /// Waits until a health check needs new results.
    pub async fn wait_for_request(&self) {
        self.update_requested.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_path_is_a_health_check() {
        for (start, probe) in [
            ("GET /livez HTTP/1.1\r\n", Some(Probe::Liveness)),
            ("HEAD /readyz?verbose", Some(Probe::Readiness)),
            ("GET /livez", None),
            ("GET /livez/more HTTP/1.1\r\n", None),
            ("GET /?/livez HTTP/1.1\r\n", None),
        ] {
            assert_eq!(
                Probe::from_request_start(start.as_bytes()),
                probe,
                "{start}"
            );
        }
    }

    #[tokio::test]
    async fn health_checks_fail_while_the_main_thread_hangs() {
        let probes = Probes::default();
        *probes.waiting_since.lock() = Instant::now().checked_sub(HANG_TIMEOUT);
        assert_eq!(probes.reply(Probe::Liveness).await.status(), 503);
        let recover = async {
            probes.wait_for_request().await;
            probes.update(Health::default());
        };
        let (reply, ()) = tokio::join!(biased; probes.reply(Probe::Liveness), recover);
        assert_eq!(reply.status(), 200);
    }
}
