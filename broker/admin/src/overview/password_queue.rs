//! Problem that clients wait long for the verification of their passwords.

use std::time::Duration;

use dunlin_text::display::format_thousands;

use super::problem::Problem;
use crate::context::Admin;

/// Expected wait from which the queue is reported. Many clients give up after 5 to 30 seconds.
const MIN_WAIT: Duration = Duration::from_secs(3);

/// Reports a long queue of password hashes on this node.
pub fn find(admin: &Admin) -> Option<Problem> {
    let backlog = admin.listeners.borrow().hashing_pool().backlog();
    (backlog.duration >= MIN_WAIT).then(|| {
        let text = format!(
            "{} clients wait for the verification of their passwords, the last one for about {} s. Clients are \
             refused after limits.authentication_timeout. If this persists, look for an address that guesses \
             passwords, or add CPUs.",
            format_thousands(backlog.clients as u64),
            backlog.duration.as_secs()
        );
        Problem::new("password_queue", &admin.name, "Logins are delayed", text, &["refused"])
    })
}
