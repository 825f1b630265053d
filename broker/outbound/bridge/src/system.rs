//! Interface between remote systems and the program that runs them.

pub(crate) mod blocking;
pub(crate) mod kind;
pub(crate) mod life_cycle;
pub(crate) mod local_broker;
pub(crate) mod mapper;
pub(crate) mod status;

use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;

use dunlin_time::Clock;

use crate::error::SettingsError;
use crate::topics::Direction;
use kind::SystemId;
use life_cycle::{Context, GaveUp, Task};
use local_broker::LocalBroker;
use mapper::Mapper;
use status::SystemStatus;

/// Settings of a remote system. Each kind of remote system implements this trait for its own type.
///
/// Two values are equal if they have the same type and the same content. A running system whose settings haven't changed
/// needn't be restarted.
pub trait SystemSettings: AnySettings + Send + Sync {
    /// Returns the kind and the name of the remote system.
    fn id(&self) -> SystemId;

    /// Returns the topic filters on the local broker, with the direction of the messages: [`Direction::Out`] for topics
    /// that the remote system receives, and [`Direction::In`] for those on which it publishes.
    fn local_topics(&self) -> Vec<(String, Direction)>;

    /// Returns the client ID that a bridge gets if it first starts on the host with this name. `None` if the system has a
    /// configured client ID, or needs none.
    fn first_remote_client_id(&self, _host_name: &str) -> Option<String> {
        None
    }

    /// Checks the settings, reads the files that they refer to, and creates the remote system. `map` processes its
    /// messages.
    ///
    /// # Errors
    /// The settings or files are invalid. The error message contains neither the name of the remote system nor secrets.
    fn prepare(&self, map: Arc<dyn Mapper>) -> Result<RemoteSystem, SettingsError>;

    /// Applies settings that can change without a restart, such as the plugin of a connector, from `next` to the
    /// running remote system that was created from `self`. `==` ignores these settings, and must be true for `self` and
    /// `next`: any other difference needs a restart.
    fn update(&self, _next: &dyn SystemSettings) {}

    /// Adapts the batches and buffers to a local broker that sends no more than `window_bytes` of unacknowledged
    /// messages, although the settings need more.
    fn fit_into(&mut self, _window_bytes: usize) {}
}

/// Comparison of settings whose types are unknown. Implemented for all types that can be compared.
pub trait AnySettings: Any {
    /// Whether `other` has the same type and the same content.
    fn is_same(&self, other: &dyn Any) -> bool;
}

impl<T: Any + PartialEq> AnySettings for T {
    fn is_same(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

impl PartialEq for dyn SystemSettings {
    fn eq(&self, other: &Self) -> bool {
        let other: &dyn Any = other;
        self.is_same(other)
    }
}

type Run = Pin<Box<dyn Future<Output = Result<(), GaveUp>>>>;
type Stop = Pin<Box<dyn Future<Output = ()>>>;
type Start = Box<dyn FnOnce(Arc<SystemStatus>, Arc<dyn LocalBroker>, Stop) -> Run + Send>;

/// A configured remote system that is ready to run.
pub struct RemoteSystem {
    status: Arc<SystemStatus>,
    run: Start,
}

impl RemoteSystem {
    /// Creates a remote system that runs the task returned by `start`.
    pub(crate) fn new<T: Task + 'static>(
        id: SystemId,
        map: Arc<dyn Mapper>,
        dead_letter_topic: Option<String>,
        start: impl FnOnce(Context) -> T + Send + 'static,
    ) -> Self {
        RemoteSystem {
            status: Arc::default(),
            run: Box::new(|status, broker, stop| {
                let clock = Clock::start();
                let task = start(Context {
                    id,
                    status: status.clone(),
                    broker,
                    map,
                    clock,
                    dead_letter_topic,
                });
                Box::pin(async move { life_cycle::run(task, clock, &status, stop).await })
            }),
        }
    }

    /// Returns the status of the remote system, which is updated while the system runs.
    pub fn status(&self) -> Arc<SystemStatus> {
        Arc::clone(&self.status)
    }

    /// Continues the counters of a run that has ended. Call this before [`RemoteSystem::status`].
    pub fn keep_counts_of(&mut self, earlier: &SystemStatus) {
        self.status = Arc::new(earlier.for_next_run());
    }

    /// Runs the remote system until `stop` completes, then waits up to 5 s for answers to the messages in flight.
    /// Lost connections are opened again.
    ///
    /// Needs a tokio runtime with I/O and time enabled. Dropping the future ends the system without a clean disconnect.
    ///
    /// # Errors
    /// The remote system gave up, because its settings forbid reconnecting.
    pub async fn run(
        self,
        broker: Arc<dyn LocalBroker>,
        stop: impl Future<Output = ()> + 'static,
    ) -> Result<(), GaveUp> {
        (self.run)(self.status, broker, Box::pin(stop)).await
    }
}
