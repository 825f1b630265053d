//! Running call to a plugin instance: its time limit, and whether the plugin may use its imports.

use std::time::{Duration, Instant};

use dunlin_plugin_services::Cancellation;
use rustix::time::{ClockId, clock_gettime};
use wasmtime::UpdateDeadline;

use crate::{PluginClass, fault::HostTrap, instance::ticker::TICK};

/// CPU time that the calling thread may use after the deadline of an inline plugin call before the
/// plugin is interrupted.
const MAX_CPU_OVERRUN: Duration = Duration::from_micros(500);

/// Maximum time that an inline plugin call may exceed its deadline, regardless of its CPU time.
/// With four times as many busy threads as CPUs, the system can suspend a thread for 50 ms during a
/// call.
const MAX_OVERRUN: Duration = Duration::from_secs(1);

/// Time before the deadline of a call that is reserved for processing the result of a network
/// operation, but at most a tenth of the remaining time.
const PROCESSING_TIME: Duration = Duration::from_millis(50);

/// Time that is reserved for a connector, which has to answer for a whole batch.
const CONNECTOR_PROCESSING_TIME: Duration = Duration::from_secs(1);

/// Lifecycle phase of an instance, which determines its permitted imports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// `describe` is running. Only `log` is permitted.
    Describing,
    /// The instance is configured or answers requests. All granted imports are permitted.
    Serving,
}

/// Current call to a plugin instance.
pub(crate) struct PluginCall {
    phase: Phase,
    class: PluginClass,
    /// Signal with which the owner of a connector instance interrupts it.
    pub(crate) cancellation: Option<Cancellation>,
    deadline: Instant,
    /// CPU time of the thread when the host first noticed that the deadline had passed.
    cpu_at_deadline: Option<Duration>,
}

impl PluginCall {
    pub(crate) fn new(phase: Phase, class: PluginClass) -> Self {
        PluginCall {
            phase,
            class,
            cancellation: None,
            deadline: Instant::now(),
            cpu_at_deadline: None,
        }
    }

    /// Starts a call that has to end at `deadline`. Returns the number of ticks until then.
    pub(crate) fn start(&mut self, deadline: Instant) -> u64 {
        self.deadline = deadline;
        self.cpu_at_deadline = None;
        self.remaining_ticks()
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns whether the plugin runs inline, which means on the calling thread.
    pub(crate) fn is_inline(&self) -> bool {
        self.class.is_inline()
    }

    pub(crate) fn is_connector(&self) -> bool {
        self.class == PluginClass::Connector
    }

    /// Returns the time until the deadline.
    fn remaining_time(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns the time at which a network operation with this timeout has to end, so that the
    /// plugin can process the result before its deadline.
    pub(crate) fn network_deadline(&self, timeout_ms: u32) -> Instant {
        let now = Instant::now();
        let left = self.deadline.saturating_duration_since(now);
        let timeout = Duration::from_millis(timeout_ms.into());
        let margin = if self.is_connector() {
            CONNECTOR_PROCESSING_TIME
        } else {
            PROCESSING_TIME
        };
        now + timeout.min(left - margin.min(left / 10))
    }

    /// Returns whether the owner of the instance has interrupted it.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancellation
            .as_ref()
            .is_some_and(Cancellation::is_cancelled)
    }

    fn remaining_ticks(&self) -> u64 {
        // The ticks of connectors vary in length, and each of them checks for cancellation.
        if self.is_connector() {
            return 1;
        }
        // The number of ticks fits in `u64`, because even the largest messages get deadlines of
        // only some days.
        let ticks = self.remaining_time().as_nanos().div_ceil(TICK.as_nanos());
        ticks.max(1) as u64
    }

    /// Checks that the plugin may call a host function other than `log` now.
    ///
    /// # Errors
    /// If `describe` is running.
    pub(crate) fn check_serving(&self) -> Result<(), HostTrap> {
        match self.phase {
            Phase::Serving => Ok(()),
            Phase::Describing => Err(HostTrap::Forbidden(
                "`describe` may only use the import `log`",
            )),
        }
    }

    /// Checks the deadline after a host function that can take long.
    ///
    /// # Errors
    /// If the call is cancelled or the deadline has passed. Inline plugins may exceed it by
    /// [`MAX_OVERRUN`].
    pub(crate) fn check_deadline(&self) -> Result<(), HostTrap> {
        // Host functions for inline plugins take microseconds. A longer delay means that the system
        // suspended the thread, as in `on_epoch_end`.
        let overrun = if self.is_inline() {
            MAX_OVERRUN
        } else {
            Duration::ZERO
        };
        if Instant::now() < self.deadline + overrun && !self.is_cancelled() {
            Ok(())
        } else {
            Err(HostTrap::Deadline)
        }
    }

    /// Decides whether to interrupt the plugin. The engine calls this when the plugin's time is up,
    /// and then at each tick of its timer (epoch).
    ///
    /// The system may suspend a thread for milliseconds during a call that takes a microsecond,
    /// which is not the plugin's fault. Inline calls are therefore interrupted only when their
    /// thread has used 500 µs of CPU time since the deadline, or when 1 s has passed.
    pub(crate) fn on_epoch_end(&mut self) -> UpdateDeadline {
        if self.is_cancelled() {
            return UpdateDeadline::Interrupt;
        }
        let now = Instant::now();
        if now < self.deadline {
            return UpdateDeadline::Continue(self.remaining_ticks());
        }
        if !self.is_inline() || now >= self.deadline + MAX_OVERRUN {
            return UpdateDeadline::Interrupt;
        }
        let cpu = thread_cpu_time();
        match self.cpu_at_deadline {
            Some(before) if cpu.saturating_sub(before) >= MAX_CPU_OVERRUN => {
                UpdateDeadline::Interrupt
            }
            Some(_) => UpdateDeadline::Continue(1),
            None => {
                self.cpu_at_deadline = Some(cpu);
                UpdateDeadline::Continue(1)
            }
        }
    }
}

fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    // The thread's CPU clock starts at zero, so seconds and nanoseconds are never negative.
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
