//! Detection of failed assertions in the simulated processes.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

use crate::violation::{Violation, ViolationKind};

thread_local! {
    /// First panic on this thread since the last call of [`catch`].
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// Runs a simulation, and returns the message of the first panic as an error. This includes panics in asynchronous
/// tasks, which tokio would hide.
pub fn catch(simulate: impl FnOnce() -> Result<(), Violation>) -> Result<(), Violation> {
    HOOK.call_once(|| {
        let print = take_hook();
        set_hook(Box::new(move |panic| {
            FIRST.with_borrow_mut(|first| {
                first.get_or_insert_with(|| panic.to_string());
            });
            print(panic);
        }));
    });
    FIRST.take();
    let outcome = catch_unwind(AssertUnwindSafe(simulate));
    match FIRST.take() {
        Some(panic) => Err(ViolationKind::Panic.because(panic)),
        None => outcome.unwrap_or_else(|_| Err(ViolationKind::Panic.because("unknown panic"))),
    }
}
