//! Receives messages from the remote system of a connector: polls, waits until the local broker has stored the messages,
//! and commits them.

use std::time::Duration;

use dunlin_time::{Monotonic, Now};

use super::plugin::{PollLimits, PolledMessage};
use super::publisher::Publisher;
use super::runner::{Health, Runner};
use super::thread::Reply;
use crate::batches::settings::BatchSettings;
use crate::client::connection::Connection;

/// Maximum time that a poll waits for messages. Kept short, because stopping the connector or replacing its plugin
/// waits for the running poll.
const POLL_WAIT: Duration = Duration::from_millis(500);
/// Minimum time between the start of a poll without messages and the next poll, for plugins that don't wait.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Step that the receiver is executing, or executes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Poll,
    Publish,
    Commit,
}

/// The receiving direction of a connector.
pub(super) struct Receiver {
    /// Plugin instance that runs the `poll` and `commit` calls. A `commit` returns an empty list of messages.
    pub runner: Runner<Vec<PolledMessage>>,
    pub publisher: Publisher,
    limits: PollLimits,
    step: Step,
    /// Earliest time for the next poll.
    poll_at: Monotonic,
}

impl Receiver {
    pub fn new(
        runner: Runner<Vec<PolledMessage>>,
        publisher: Publisher,
        settings: &BatchSettings,
    ) -> Self {
        Receiver {
            runner,
            publisher,
            limits: PollLimits {
                max_messages: settings.batch_messages.into(),
                max_bytes: settings.batch_bytes,
                wait: POLL_WAIT,
            },
            step: Step::Poll,
            poll_at: Monotonic(0),
        }
    }

    /// Whether messages may have been polled that aren't committed yet.
    pub fn has_uncommitted(&self) -> bool {
        self.step != Step::Poll || self.runner.is_calling()
    }

    pub fn health(&self) -> Health {
        if self.publisher.is_refused() {
            Health::CallFailed
        } else {
            self.runner.health()
        }
    }

    /// Publishes messages, and makes the next call if it is due and this node `may_call` the plugin. Doesn't poll if the
    /// connector `is_stopping`. Returns when it must be called again.
    pub fn advance(
        &mut self,
        now: Now,
        local: Option<&mut Connection>,
        may_call: bool,
        is_stopping: bool,
    ) -> Option<Monotonic> {
        let is_local_up = local.is_some();
        self.publisher.advance(now, local);
        let now = now.monotonic;
        if self.step == Step::Publish && self.publisher.is_finished() {
            self.step = Step::Commit;
        }
        // After the plugin is replaced, start with a poll: the new instance can't commit the messages that the old one
        // has polled. The remote system sends them again.
        if self.step != Step::Publish
            && self
                .runner
                .switch_to_new_plugin_version_if_ready(now, self.step == Step::Commit)
        {
            self.step = Step::Poll;
        }
        match self.step {
            Step::Poll if may_call && !is_stopping && self.poll_at <= now => self.poll(now),
            Step::Commit if may_call && self.runner.ensure_plugin_is_callable(now) => {
                self.runner
                    .call(Box::new(|it| it.commit().map(|()| Vec::new())));
            }
            _ => {}
        }
        let poll_at = Some(self.poll_at).filter(|at| *at > now && !self.runner.is_calling());
        let times = [poll_at, self.publisher.deadline(now, is_local_up)];
        times.into_iter().flatten().min()
    }

    fn poll(&mut self, now: Monotonic) {
        if self.runner.ensure_plugin_is_callable(now) {
            let limits = self.limits;
            self.runner.call(Box::new(move |it| it.poll(limits)));
            self.poll_at = now + MIN_POLL_INTERVAL;
        }
    }

    pub fn on_reply(&mut self, now: Monotonic, reply: Reply<Vec<PolledMessage>>) {
        match self.runner.on_reply(now, reply) {
            None => {}
            Some(Ok(messages)) if messages.is_empty() => {
                self.runner.on_success();
                self.step = Step::Poll;
            }
            // Doesn't reset the retry delay with `on_success` until the plugin has committed the messages to the remote
            // system. After a failed commit, the same messages may be polled and published again, and a growing delay
            // makes these duplicates less frequent.
            Some(Ok(messages)) => {
                self.publisher.add(now, messages);
                (self.step, self.poll_at) = (Step::Publish, now);
            }
            Some(Err(error)) => {
                self.runner.on_failure(now, error.text(), None);
                if error.is_fatal() {
                    self.step = Step::Poll;
                }
            }
        }
    }
}
