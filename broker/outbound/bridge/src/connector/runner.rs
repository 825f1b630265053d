//! Keeps one instance of a plugin open: opens it, delays calls after failures, and replaces it when it has failed or
//! there is a new version of the plugin.

use std::sync::Arc;
use std::time::Duration;

use dunlin_time::Monotonic;
use tokio::time::timeout;

use super::plugin::{CallError, ConnectorPlugin, Role};
use super::thread::{Call, EndingThread, InstanceThread, Reply, Request};
use crate::backoff::{Backoff, RestartDelay};
use crate::system::blocking::BlockingMessage;
use crate::system::kind::LogEvent;
use crate::system::life_cycle::Context;

/// Maximum time for which the old instance may retry unfinished work after the plugin was replaced. It is limited,
/// because the old version or its configuration may be what causes the failures.
const REPLACEMENT_GRACE: Duration = Duration::from_secs(10);
/// Maximum time for which a stopping connector waits until an instance is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Health of a plugin instance according to its last calls. The variants are ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    /// A call that transfers messages has failed. Reopening the plugin instance doesn't end this state, because `open`
    /// can succeed while the other calls still fail.
    CallFailed,
    /// No `open` has succeeded yet, or the last one has failed.
    Closed,
    Working,
}

/// Opens, calls and replaces the plugin instance for one direction of a connector. Its calls return values of type `T`.
pub(super) struct Runner<T> {
    context: Context,
    role: Role,
    plugin: Arc<dyn ConnectorPlugin>,
    /// New version of the plugin, and the time at which it is used even if the old one has unfinished work.
    replacement: Option<(Arc<dyn ConnectorPlugin>, Monotonic)>,
    thread: Option<InstanceThread<T>>,
    /// Thread of a replaced plugin, until the next thread is started.
    previous: Option<EndingThread<T>>,
    is_open: bool,
    health: Health,
    backoff: Backoff,
    /// Earliest time for the next call.
    retry_at: Monotonic,
}

impl<T: Send + 'static> Runner<T> {
    pub fn new(
        context: &Context,
        role: Role,
        plugin: Arc<dyn ConnectorPlugin>,
        restart: RestartDelay,
    ) -> Self {
        Runner {
            context: context.clone(),
            role,
            plugin,
            replacement: None,
            thread: None,
            previous: None,
            is_open: false,
            health: Health::Closed,
            backoff: Backoff::new(restart),
            retry_at: Monotonic(0),
        }
    }

    pub fn plugin(&self) -> &dyn ConnectorPlugin {
        &*self.plugin
    }

    pub fn health(&self) -> Health {
        self.health
    }

    /// Whether a call other than `open` is running.
    pub fn is_calling(&self) -> bool {
        self.is_open && self.is_busy()
    }

    /// Returns by how much the memory of the instance has grown since it was opened.
    pub fn grown_bytes(&self) -> usize {
        self.thread.as_ref().map_or(0, InstanceThread::grown_bytes)
    }

    fn is_busy(&self) -> bool {
        self.thread.as_ref().is_some_and(InstanceThread::is_busy)
    }

    /// Announces a new version of the plugin, which [`Runner::switch_to_new_plugin_version_if_ready`] starts to use.
    pub fn set_replacement(&mut self, now: Monotonic, plugin: Arc<dyn ConnectorPlugin>) {
        let earlier = self.replacement.take().map(|(_, at)| at);
        self.replacement = Some((plugin, earlier.unwrap_or(now + REPLACEMENT_GRACE)));
        self.reset_delay();
    }

    /// Switches to the new version of the plugin, unless the old instance `has_unfinished_work` and
    /// [`REPLACEMENT_GRACE`] has not passed yet. Never interrupts a call other than `open`. Returns whether it has
    /// switched.
    pub fn switch_to_new_plugin_version_if_ready(
        &mut self,
        now: Monotonic,
        has_unfinished_work: bool,
    ) -> bool {
        let (is_calling, may_finish) = (self.is_calling(), self.is_open && has_unfinished_work);
        let is_due = |(_, at): &mut (_, Monotonic)| !is_calling && (!may_finish || *at <= now);
        let Some((plugin, _)) = self.replacement.take_if(is_due) else {
            return false;
        };
        self.plugin = plugin;
        self.restart();
        true
    }

    /// Replaces the instance by a new one without a delay.
    pub fn restart(&mut self) {
        self.end_thread();
        self.reset_delay();
    }

    /// Records that the message on which the plugin's `deliver` calls failed was skipped. With that cause gone, the
    /// plugin is reported as working again as soon as `open` succeeds, without waiting for another delivery.
    pub fn on_skipped(&mut self) {
        self.health = Health::Closed;
    }

    /// Returns whether the plugin instance is open, idle and past its retry delay, so that it can be called now. If the
    /// instance is closed and the retry delay has passed, starts to open it in the background.
    pub fn ensure_plugin_is_callable(&mut self, now: Monotonic) -> bool {
        if self.is_busy() || now < self.retry_at {
            return false;
        }
        if !self.is_open {
            self.open(now);
        }
        self.is_open
    }

    fn open(&mut self, now: Monotonic) {
        if self.thread.is_none() {
            match InstanceThread::start(self.plugin.factory(), self.previous.take()) {
                Ok(thread) => self.thread = Some(thread),
                Err(error) => {
                    self.retry_later(now, &format!("cannot start a thread: {error}"), None)
                }
            }
        }
        if let Some(thread) = &mut self.thread {
            thread.request(Request::Open(self.role));
        }
    }

    /// Calls the instance after [`Runner::ensure_plugin_is_callable`] has returned `true`.
    pub fn call(&mut self, call: Call<T>) {
        debug_assert!(self.is_open, "only open instances are called");
        if let Some(thread) = &mut self.thread {
            thread.request(Request::Call(call));
        }
    }

    /// Waits for the end of the running call. Cancel safe.
    pub async fn reply(&mut self) -> Reply<T> {
        let Some(thread) = &mut self.thread else {
            return std::future::pending().await;
        };
        thread.reply().await.unwrap_or_else(|| {
            self.thread = None;
            let error = CallError::Aborted("the thread of the instance has panicked".into());
            if self.is_open {
                Reply::Called(Err(error))
            } else {
                Reply::Opened(Err(error))
            }
        })
    }

    /// Handles a reply from the thread of the plugin instance. Returns the result of a call other than `open`, which
    /// the caller must report with [`Runner::on_success`] or [`Runner::on_failure`].
    pub fn on_reply(&mut self, now: Monotonic, reply: Reply<T>) -> Option<Result<T, CallError>> {
        match reply {
            Reply::Opened(Ok(())) => {
                self.is_open = true;
                if self.health == Health::Closed {
                    self.on_success();
                }
                None
            }
            Reply::Opened(Err(error)) => {
                self.health = self.health.min(Health::Closed);
                self.retry_later(now, error.text(), None);
                None
            }
            Reply::Called(result) => {
                self.is_open = !result.as_ref().is_err_and(CallError::is_fatal);
                Some(result)
            }
        }
    }

    pub fn on_success(&mut self) {
        self.health = Health::Working;
        self.backoff.reset();
    }

    /// Reports a failed call, and delays the next one. `blocking` describes the messages of the call.
    pub fn on_failure(&mut self, now: Monotonic, error: &str, blocking: Option<&BlockingMessage>) {
        self.health = Health::CallFailed;
        self.retry_later(now, error, blocking);
    }

    fn retry_later(&mut self, now: Monotonic, error: &str, blocking: Option<&BlockingMessage>) {
        let (pause, server) = (self.backoff.next(), &self.plugin.address());
        self.retry_at = now + pause;
        self.context.id.log(&LogEvent::DeliveryFailed {
            server,
            error,
            pause,
            blocking,
        });
        self.context.status.set_remote_error(server, error);
    }

    /// Allows the next call at once, and starts again with the shortest delay after failures.
    pub fn reset_delay(&mut self) {
        self.retry_at = Monotonic(0);
        self.backoff.reset();
    }

    /// Returns the next time after `now` at which a delay ends.
    pub fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        let replace_at = self.replacement.as_ref().map(|(_, at)| *at);
        let times = replace_at.into_iter().chain([self.retry_at]);
        times.filter(|at| *at > now).min()
    }

    /// Tells the thread to close its instance. Cancels a running call.
    pub fn end_thread(&mut self) {
        self.is_open = false;
        if let Some(thread) = self.thread.take() {
            self.previous = Some(thread.end());
        }
    }

    /// Waits a limited time until the instance is closed, after [`Runner::end_thread`].
    pub async fn wait_until_closed(&mut self) {
        if let Some(mut thread) = self.previous.take()
            && timeout(CLOSE_TIMEOUT, thread.wait()).await.is_err()
        {
            thread.cancel();
        }
    }
}
