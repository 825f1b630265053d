//! Keys of a JWK Set URL, refreshed by a background thread.
//!
//! ```text
//!            start                 after 5 min, 10 s after a failure, or on request
//!   (none) --------> fetching <--------------------------------------------.
//!                       |  store the new keys, or keep the old ones          |
//!                       v                                                    |
//!                    waiting ------------------------------------------------'
//!                       |  dropped
//!                       '--------> exit
//! ```

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::jwk;
use super::key::{Key, KeySnapshot};
use crate::http::{HttpClient, HttpError, Request, without_query};

/// Intervals and timeout for fetching keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchTiming {
    /// Time between a successful fetch and the next one.
    pub refresh_interval: Duration,
    /// Time between a failed fetch and the next one.
    pub retry_interval: Duration,
    /// Minimum time between fetches triggered by tokens with unknown keys.
    pub min_demand_interval: Duration,
    /// Time limit of a fetch.
    pub timeout: Duration,
}

impl Default for FetchTiming {
    fn default() -> Self {
        Self {
            refresh_interval: Duration::from_secs(300),
            retry_interval: Duration::from_secs(10),
            min_demand_interval: Duration::from_secs(10),
            timeout: Duration::from_secs(10),
        }
    }
}

/// Keys of a JWK Set that a background thread fetches from a URL.
///
/// Dropping this value stops the thread after the current fetch.
pub(super) struct RemoteKeys {
    shared: Arc<SharedState>,
    timing: FetchTiming,
}

struct SharedState {
    /// The lock is held only for a few instructions, never during a fetch.
    state: Mutex<FetchState>,
    changed: Condvar,
}

struct FetchState {
    /// Latest keys, or the error if no fetch has succeeded yet.
    keys: Result<Arc<KeySnapshot>, String>,
    /// Reason why the last fetch has failed. `None` if it has succeeded.
    failure: Option<String>,
    /// Number of completed fetches, including failed ones.
    fetches: u64,
    /// Whether a fetch is running or about to start.
    is_fetching: bool,
    /// Time of the last fetch triggered by a token.
    last_request: Option<Instant>,
    is_dropped: bool,
    #[cfg(test)]
    exit_sender: Option<std::sync::mpsc::Sender<()>>,
}

impl RemoteKeys {
    /// Starts the background thread, which fetches the keys immediately.
    pub(super) fn start(
        http: HttpClient,
        url: String,
        timing: FetchTiming,
    ) -> Result<Self, String> {
        let state = FetchState {
            keys: Err(format!("{}: not fetched yet", without_query(&url))),
            failure: None,
            fetches: 0,
            is_fetching: true,
            last_request: None,
            is_dropped: false,
            #[cfg(test)]
            exit_sender: None,
        };
        let shared = Arc::new(SharedState {
            state: Mutex::new(state),
            changed: Condvar::new(),
        });
        let worker = Arc::clone(&shared);
        // The thread is never joined, because it may be waiting for a slow server.
        thread::Builder::new()
            .name("dunlin-keys".to_owned())
            .spawn(move || worker.run(&http, &url, timing))
            .map_err(|error| format!("cannot start thread for fetching keys: {error}"))?;
        Ok(Self { shared, timing })
    }

    pub(super) fn keys(&self) -> Result<Arc<KeySnapshot>, String> {
        self.shared.state.lock().keys.clone()
    }

    /// Returns the reason why the last fetch has failed, also if earlier keys are still in use.
    pub(super) fn failure(&self) -> Option<String> {
        self.shared.state.lock().failure.clone()
    }

    /// Fetches the keys now unless a token has triggered a fetch in the last 10 s. Returns whether
    /// a fetch is running that may return new keys.
    pub(super) fn request_refresh(&self) -> bool {
        let mut state = self.shared.state.lock();
        if state.is_fetching {
            return true;
        }
        let now = Instant::now();
        let recent =
            |at: Instant| now.saturating_duration_since(at) < self.timing.min_demand_interval;
        if state.last_request.is_some_and(recent) {
            return false;
        }
        state.last_request = Some(now);
        state.is_fetching = true;
        self.shared.changed.notify_all();
        true
    }

    /// Waits until `count` fetches have completed. Returns `false` if the deadline passes first.
    #[cfg(test)]
    pub(super) fn wait_for_fetches(&self, count: u64, deadline: Instant) -> bool {
        let mut state = self.shared.state.lock();
        let is_pending = |state: &mut FetchState| state.fetches < count;
        let changed = &self.shared.changed;
        changed.wait_while_until(&mut state, is_pending, deadline);
        state.fetches >= count
    }

    /// Lets a test wait for the end of the background thread, which drops `exit_sender` when it
    /// exits.
    #[cfg(test)]
    pub(super) fn notify_on_exit(&self, exit_sender: std::sync::mpsc::Sender<()>) {
        self.shared.state.lock().exit_sender = Some(exit_sender);
    }

    #[cfg(test)]
    pub(super) fn fetches(&self) -> u64 {
        self.shared.state.lock().fetches
    }
}

impl Drop for RemoteKeys {
    fn drop(&mut self) {
        self.shared.state.lock().is_dropped = true;
        self.shared.changed.notify_all();
    }
}

impl SharedState {
    fn run(&self, http: &HttpClient, url: &str, timing: FetchTiming) {
        loop {
            let fetched = fetch(http, url, timing.timeout);
            let interval = match fetched {
                Ok(_) => timing.refresh_interval,
                Err(_) => timing.retry_interval,
            };
            self.store(without_query(url), fetched);
            if !self.wait(Instant::now() + interval) {
                return;
            }
        }
    }

    /// Stores the result of fetching the keys. Keeps the previous keys if the fetch failed.
    fn store(&self, url: &str, fetched: Result<Vec<Key>, String>) {
        let mut state = self.state.lock();
        state.fetches += 1;
        state.is_fetching = false;
        state.failure = fetched
            .as_ref()
            .err()
            .map(|error| format!("{url}: {error}"));
        match fetched {
            Ok(keys) => {
                let generation = state.fetches;
                state.keys = Ok(Arc::new(KeySnapshot { generation, keys }));
            }
            Err(error) => {
                let has_old_keys = state.keys.is_ok();
                if has_old_keys {
                    tracing::warn!(
                        url,
                        error,
                        "cannot fetch token keys, keeping the previous keys"
                    );
                } else {
                    tracing::warn!(
                        url,
                        error,
                        "cannot fetch token keys, rejecting tokens until a fetch succeeds"
                    );
                }
                if !has_old_keys {
                    state.keys = Err(format!("{url}: {error}"));
                }
            }
        }
        self.changed.notify_all();
    }

    /// Waits until the next fetch is due. Returns `false` if the background thread should exit.
    fn wait(&self, until: Instant) -> bool {
        let mut state = self.state.lock();
        while !state.is_dropped && !state.is_fetching {
            if self.changed.wait_until(&mut state, until).timed_out() {
                state.is_fetching = true;
            }
        }
        !state.is_dropped
    }
}

fn fetch(http: &HttpClient, url: &str, timeout: Duration) -> Result<Vec<Key>, String> {
    let request = Request {
        method: "GET".to_owned(),
        url: url.to_owned(),
        headers: vec![("accept".to_owned(), "application/json".to_owned())],
        body: Vec::new(),
    };
    let response = http
        .send(&request, Instant::now() + timeout)
        .map_err(|error: HttpError| error.to_string())?;
    if response.status != 200 {
        return Err(format!("HTTP status {}", response.status));
    }
    jwk::parse_set(&response.body)
}
