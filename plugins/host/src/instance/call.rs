//! Running call to a plugin instance: its time limit, and whether the plugin may use its imports.
//!
//! The deadline of an inline call counts CPU time, because the system may suspend a worker. It is checked each
//! millisecond, and the second check interrupts.

use std::time::{Duration, Instant};

use dunlin_plugin_services::Cancellation;
use wasmtime::UpdateDeadline;

use crate::{
    PluginClass,
    fault::HostTrap,
    instance::{cpu_timer::CpuTimer, ticker::TICK},
};

/// CPU time that the calling thread may use after the deadline of an inline plugin call before the
/// plugin is interrupted.
const MAX_CPU_OVERRUN: Duration = Duration::from_micros(500);

/// Time before the deadline of a call that is reserved for processing the result of a network
/// operation, but at most a tenth of the remaining time.
const PROCESSING_TIME: Duration = Duration::from_millis(50);

/// Time before the deadline of a connector's call that is reserved for processing the result of a
/// network operation. It is long because the result may concern a whole batch.
const CONNECTOR_PROCESSING_TIME: Duration = Duration::from_secs(1);

/// Lifecycle phase of an instance, which determines its permitted imports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// `describe` is running. Only `log` and WASI are permitted.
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
    /// CPU time that an inline call may use. It applies instead of `deadline`.
    cpu_limit: Duration,
    cpu_timer: CpuTimer,
    /// CPU time of the call when the host first noticed that it exceeds `cpu_limit`.
    cpu_at_deadline: Option<Duration>,
}

impl PluginCall {
    pub(crate) fn new(phase: Phase, class: PluginClass) -> Self {
        let now = Instant::now();
        PluginCall {
            phase,
            class,
            cancellation: None,
            deadline: now,
            cpu_limit: Duration::ZERO,
            cpu_timer: CpuTimer::start(now),
            cpu_at_deadline: None,
        }
    }

    /// Starts a call that has to end at `deadline`. Returns the number of ticks until then.
    pub(crate) fn start(&mut self, now: Instant, deadline: Instant) -> u64 {
        self.deadline = deadline;
        self.cpu_limit = deadline.saturating_duration_since(now);
        self.cpu_timer = CpuTimer::start(now);
        self.cpu_at_deadline = None;
        self.ticks(self.cpu_limit)
    }

    /// Returns the CPU time that the call has used.
    pub(crate) fn cpu_time(&self, now: Instant) -> Duration {
        self.cpu_timer.read(now)
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns whether the plugin runs inline, which means on the calling thread.
    pub(crate) fn runs_on_calling_thread(&self) -> bool {
        self.class.runs_on_calling_thread()
    }

    pub(crate) fn is_auth(&self) -> bool {
        self.class == PluginClass::Auth
    }

    pub(crate) fn is_connector(&self) -> bool {
        self.class == PluginClass::Connector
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

    fn ticks(&self, time: Duration) -> u64 {
        // A connector's deadline and cancellation are checked after every tick of the timer thread.
        // A duration can't be converted to ticks here, because the timer thread ticks more slowly
        // while only connectors are running.
        if self.is_connector() {
            return 1;
        }
        // The number of ticks fits in `u64`, because even the largest messages get deadlines of
        // only some days.
        let ticks = time.as_nanos().div_ceil(TICK.as_nanos());
        ticks.max(1) as u64
    }

    /// Checks that the plugin may call a function of the plugin API other than `log` now.
    ///
    /// # Errors
    /// If the plugin is only being asked for its manifest, through its exported function
    /// `describe`.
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
    /// If the call is cancelled or the deadline has passed.
    pub(crate) fn check_deadline(&self) -> Result<(), HostTrap> {
        // Inline plugins need no check here: their host functions never wait, so the CPU time limit
        // in `on_epoch_end` includes the time in those functions.
        let has_time = self.runs_on_calling_thread() || Instant::now() < self.deadline;
        if has_time && !self.is_cancelled() {
            Ok(())
        } else {
            Err(HostTrap::Deadline)
        }
    }

    /// Decides whether to interrupt the plugin. The engine calls this when the plugin's time is up,
    /// and then at each tick of its timer (epoch).
    ///
    /// The system may suspend a thread for milliseconds during a call that takes a microsecond,
    /// which is not the plugin's fault. Only the CPU time of inline calls therefore counts.
    pub(crate) fn on_epoch_end(&mut self) -> UpdateDeadline {
        if self.is_cancelled() {
            return UpdateDeadline::Interrupt;
        }
        let now = Instant::now();
        if now < self.deadline {
            return UpdateDeadline::Continue(self.ticks(self.deadline - now));
        }
        if !self.runs_on_calling_thread() {
            return UpdateDeadline::Interrupt;
        }
        let cpu = self.cpu_time(now);
        if cpu < self.cpu_limit {
            return UpdateDeadline::Continue(self.ticks(self.cpu_limit - cpu));
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cpu_time_counts_for_an_inline_call() {
        const LIMIT: Duration = Duration::from_millis(50);
        let mut call = PluginCall::new(Phase::Serving, PluginClass::Filter);
        // The call appears to have been suspended for two seconds.
        let start = Instant::now() - Duration::from_secs(2);
        call.start(start, start + LIMIT);
        assert!(call.check_deadline().is_ok());
        while matches!(call.on_epoch_end(), UpdateDeadline::Continue(_)) {
            assert!(
                start.elapsed() < Duration::from_secs(60),
                "it is interrupted"
            );
        }
        let used = call.cpu_time(Instant::now());
        assert!((LIMIT..Duration::from_secs(2)).contains(&used), "{used:?}");
    }
}
