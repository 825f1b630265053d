//! Timer thread that lets wasmtime interrupt plugins after their deadline.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use wasmtime::Engine;

/// Interval at which the timer thread increments wasmtime's epoch.
pub(crate) const TICK: Duration = Duration::from_millis(1);

/// Number of ticks without a running plugin after which the timer thread sleeps. The next plugin
/// call has to wake it up.
const IDLE_TICKS: u32 = 100;

/// Interval at which the timer thread increments the epoch while only connectors are running. Their
/// calls mostly wait for the network, and their deadlines are long.
const CONNECTOR_TICK: Duration = Duration::from_millis(100);

/// Thread that increments the engine's epoch while plugins are running, so that wasmtime can
/// interrupt them.
pub(crate) struct Ticker {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct State {
    in_flight: AtomicUsize,
    connectors_in_flight: AtomicUsize,
    /// Whether the thread has stopped ticking at the interval [`TICK`].
    parked: AtomicBool,
    /// Whether the timer thread has stopped completely, including the slow ticks for connectors.
    asleep: AtomicBool,
    stop: AtomicBool,
}

/// Guard that keeps the timer thread awake while a plugin is running.
pub(crate) struct RunningGuest<'a>(&'a AtomicUsize);

impl Ticker {
    /// Starts the timer thread.
    ///
    /// # Errors
    /// If the system cannot start a thread.
    pub(crate) fn start(engine: &Engine) -> std::io::Result<Self> {
        let state = Arc::new(State::default());
        let thread = thread::Builder::new().name("plugin-epoch".into());
        let (ticking, engine) = (Arc::clone(&state), engine.clone());
        Ok(Ticker {
            state,
            thread: Some(thread.spawn(move || ticking.run(&engine))?),
        })
    }

    /// Registers a running plugin and wakes the timer thread if necessary.
    pub(crate) fn track_guest(&self) -> RunningGuest<'_> {
        self.track(&self.state.in_flight, &self.state.parked)
    }

    /// Registers a running connector call. While only connectors are running, the timer thread
    /// ticks every `CONNECTOR_TICK` instead of every `TICK`, because their deadlines are long.
    pub(crate) fn track_connector(&self) -> RunningGuest<'_> {
        self.track(&self.state.connectors_in_flight, &self.state.asleep)
    }

    fn track<'a>(&self, in_flight: &'a AtomicUsize, is_sleeping: &AtomicBool) -> RunningGuest<'a> {
        // This function and the timer thread each write their own flag and then read the other's,
        // with sequential consistency. So either the thread notices this plugin call before it
        // parks, or this function notices that the thread is about to park.
        in_flight.fetch_add(1, Ordering::SeqCst);
        if is_sleeping.load(Ordering::SeqCst)
            && let Some(thread) = &self.thread
        {
            thread.thread().unpark();
        }
        RunningGuest(in_flight)
    }

    /// Returns whether the timer thread is sleeping.
    #[cfg(test)]
    fn is_parked(&self) -> bool {
        self.state.parked.load(Ordering::SeqCst)
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.state.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // An error means that the timer thread panicked, and there is nothing left to stop.
            let _ = thread.join();
        }
    }
}

impl Drop for RunningGuest<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Release);
    }
}

impl State {
    fn run(&self, engine: &Engine) {
        let mut idle = 0;
        while !self.stop.load(Ordering::SeqCst) {
            thread::sleep(TICK);
            // Increments the epoch only once, even if the sleep took longer. If the machine was
            // suspended, the plugins were too.
            engine.increment_epoch();
            idle = match self.in_flight.load(Ordering::Relaxed) {
                0 => idle + 1,
                _ => 0,
            };
            if idle >= IDLE_TICKS {
                self.park(engine);
                idle = 0;
            }
        }
    }

    /// Sleeps until a plugin call starts or the ticker is dropped. Ticks slowly during the calls of
    /// connectors.
    fn park(&self, engine: &Engine) {
        self.parked.store(true, Ordering::SeqCst);
        while self.in_flight.load(Ordering::SeqCst) == 0 && !self.stop.load(Ordering::SeqCst) {
            self.asleep.store(true, Ordering::SeqCst);
            if self.connectors_in_flight.load(Ordering::SeqCst) == 0 {
                thread::park();
            } else {
                self.asleep.store(false, Ordering::SeqCst);
                thread::park_timeout(CONNECTOR_TICK);
                engine.increment_epoch();
            }
            self.asleep.store(false, Ordering::SeqCst);
        }
        self.parked.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn wait_until(ticker: &Ticker, parked: bool) {
        let started = Instant::now();
        while ticker.is_parked() != parked {
            assert!(started.elapsed() < Duration::from_secs(30), "in time");
            thread::yield_now();
        }
    }

    #[test]
    fn connectors_do_not_start_the_fast_ticks() {
        let ticker = Ticker::start(&Engine::default()).expect("a thread");
        let _running = ticker.track_connector();
        wait_until(&ticker, true);
        let guest = ticker.track_guest();
        wait_until(&ticker, false);
        drop(guest);
        wait_until(&ticker, true);
    }

    #[test]
    fn the_thread_sleeps_without_calls_and_wakes_up_for_one() {
        let ticker = Ticker::start(&Engine::default()).expect("a thread");
        wait_until(&ticker, true);
        for _ in 0..3 {
            let running = ticker.track_guest();
            wait_until(&ticker, false);
            drop(running);
            wait_until(&ticker, true);
        }
    }
}
