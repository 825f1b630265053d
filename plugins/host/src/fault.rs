//! Failures of plugin calls, and counters for them.

use std::sync::atomic::{AtomicU64, Ordering};

use strum::{Display, IntoStaticStr, VariantArray};
use wasmtime::Trap;

use crate::settings::Limits;

/// Kind of failure that prevented a plugin from answering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Display, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum FaultKind {
    /// The plugin trapped, or called a host function in a way that the plugin API forbids.
    Trap,
    /// The plugin call exceeded its deadline.
    Deadline,
    /// The plugin failed after it was denied more memory.
    Memory,
    /// The plugin's answer, or its arguments to a host function, were too large or invalid.
    #[strum(serialize = "answer")]
    InvalidAnswer,
    /// A new instance of the plugin could not be created or rejected its configuration.
    Configure,
    /// No instance of the plugin, or no thread for it, was available before the deadline. Doesn't
    /// affect the circuit breaker, because the plugin may just be overloaded.
    Busy,
    /// The request was too large for the plugin, or the plugin failed on a large request. Doesn't
    /// affect the circuit breaker, because clients control the size.
    Oversized,
    /// The filter plugin was paused (a circuit breaker was open), so the broker accepted a message
    /// without calling the plugin.
    Paused,
}

impl FaultKind {
    /// All kinds of faults.
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns whether clients can cause such faults with the timing or size of their requests. Those don't count for the
    /// circuit breakers.
    pub(crate) fn is_caused_by_load(self) -> bool {
        matches!(self, Self::Busy | Self::Oversized)
    }

    /// Returns the value of the `kind` label in metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Failure of a plugin call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}: {message}")]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    /// Description for the log.
    pub(crate) message: String,
}

impl Fault {
    pub(crate) fn new(kind: FaultKind, message: impl Into<String>) -> Self {
        Fault {
            kind,
            message: message.into(),
        }
    }

    /// Creates a fault for a plugin's answer that violates the plugin API.
    pub(crate) fn invalid_answer(message: impl Into<String>) -> Self {
        Self::new(FaultKind::InvalidAnswer, message)
    }

    /// Creates a fault from the error that ended a plugin call. `refused_memory` tells whether the
    /// plugin was denied more memory during the call.
    pub(crate) fn from_error(error: &wasmtime::Error, refused_memory: bool) -> Self {
        let what = || error_chain(error);
        if let Some(stop) = error.downcast_ref::<HostTrap>() {
            return match stop {
                HostTrap::Deadline => Self::new(FaultKind::Deadline, what()),
                // Go's runtime exits when it is out of memory.
                HostTrap::Exit if refused_memory => Self::new(FaultKind::Memory, what()),
                HostTrap::Exit | HostTrap::Forbidden(_) | HostTrap::Unavailable(_) => {
                    Self::new(FaultKind::Trap, what())
                }
            };
        }
        let kind = match error.downcast_ref::<Trap>() {
            Some(Trap::Interrupt) => FaultKind::Deadline,
            // The answer exceeds `limits.answer_bytes`.
            Some(Trap::HostcallFuelExhausted) => FaultKind::InvalidAnswer,
            Some(_) if refused_memory => FaultKind::Memory,
            Some(_) => FaultKind::Trap,
            // Other errors usually come from decoding the plugin's return value or its arguments to
            // a host function, for example invalid UTF-8.
            None => FaultKind::InvalidAnswer,
        };
        Self::new(kind, what())
    }

    /// Adds the name and value of the limit that caused the fault, if any.
    pub(crate) fn with_exceeded_limit_in_message(self, limits: &Limits) -> Self {
        let message = match self.kind {
            FaultKind::Deadline => format!(
                "took longer than {} ms (limits.deadline)",
                limits.deadline.as_millis()
            ),
            FaultKind::Memory => format!(
                "needs more than {} KiB of memory (limits.memory): {}",
                limits.memory_bytes >> 10,
                self.message
            ),
            _ => return self,
        };
        Self::new(self.kind, message)
    }

    /// Adds what the plugin wrote to its standard error, such as the message of a panic.
    pub(crate) fn with_standard_error(mut self, output: &[u8]) -> Self {
        let output = String::from_utf8_lossy(output.trim_ascii());
        if !output.is_empty() {
            self.message.push_str("; standard error: ");
            self.message
                .push_str(&output.replace(char::is_control, " "));
        }
        self
    }
}

/// Error that a function of the host returns to terminate the plugin that called it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostTrap {
    /// The function returned after the deadline of the plugin call.
    #[error(
        "the plugin exceeded its time limit (limits.deadline) while it waited for the broker, for example for a \
         network request"
    )]
    Deadline,
    /// The plugin violated the plugin API.
    #[error("{0}")]
    Forbidden(&'static str),
    /// The plugin called `exit` of WASI.
    #[error(
        "the plugin exited instead of answering, for example after a panic; its output is in the log"
    )]
    Exit,
    /// The plugin called a function of WASI that the host doesn't implement. Contains its name.
    #[error("the plugin called {0}, which is not available to plugins")]
    Unavailable(String),
}

/// Joins the messages of an error and its causes into one line of at most 1,000 bytes.
pub(crate) fn error_chain(error: &wasmtime::Error) -> String {
    let mut text = format!("{error:#}").replace('\n', " ");
    shorten(&mut text, 1_000);
    text
}

/// Truncates a text to at most `bytes` bytes without splitting a character.
pub(crate) fn shorten(text: &mut String, bytes: usize) {
    text.truncate(text.floor_char_boundary(bytes));
}

/// Number of faults of each kind.
#[derive(Debug, Default)]
pub(crate) struct FaultCounts([AtomicU64; FaultKind::ALL.len()]);

impl FaultCounts {
    pub(crate) fn add(&self, kind: FaultKind) {
        self.0[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> Vec<(FaultKind, u64)> {
        FaultKind::ALL
            .iter()
            .map(|&kind| (kind, self.0[kind as usize].load(Ordering::Relaxed)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_map_to_fault_kinds() {
        let kind = |error: wasmtime::Error, refused| Fault::from_error(&error, refused).kind;
        assert_eq!(kind(Trap::Interrupt.into(), false), FaultKind::Deadline);
        assert_eq!(kind(Trap::StackOverflow.into(), false), FaultKind::Trap);
        assert_eq!(
            kind(Trap::UnreachableCodeReached.into(), true),
            FaultKind::Memory
        );
        assert_eq!(kind(HostTrap::Deadline.into(), false), FaultKind::Deadline);
        assert_eq!(
            kind(HostTrap::Forbidden("no").into(), true),
            FaultKind::Trap
        );
        assert_eq!(kind(HostTrap::Exit.into(), false), FaultKind::Trap);
        assert_eq!(kind(HostTrap::Exit.into(), true), FaultKind::Memory);
        assert_eq!(
            kind(Trap::HostcallFuelExhausted.into(), true),
            FaultKind::InvalidAnswer
        );
        let other = wasmtime::Error::msg("invalid utf-8");
        assert_eq!(kind(other, false), FaultKind::InvalidAnswer);
    }

    #[test]
    fn faults_name_the_exceeded_limit() {
        let limits = Limits::for_class(crate::PluginClass::Acl);
        let message = |trap: Trap, refused| {
            Fault::from_error(&trap.into(), refused)
                .with_exceeded_limit_in_message(&limits)
                .message
        };
        assert_eq!(
            message(Trap::Interrupt, false),
            "took longer than 1 ms (limits.deadline)"
        );
        let memory = message(Trap::UnreachableCodeReached, true);
        assert!(
            memory.contains("16384 KiB of memory (limits.memory)"),
            "{memory}"
        );
        assert!(!message(Trap::UnreachableCodeReached, false).contains("limits."));
    }

    #[test]
    fn faults_are_counted_by_kind() {
        let counts = FaultCounts::default();
        for (n, &kind) in FaultKind::ALL.iter().enumerate() {
            for _ in 0..n {
                counts.add(kind);
            }
        }
        for (n, (kind, count)) in counts.read().into_iter().enumerate() {
            assert_eq!((kind, count), (FaultKind::ALL[n], n as u64));
        }
    }
}
