//! Checks of the rate limits for users and listeners.

use crate::broker::Config;
use crate::schema::checker::Checker;

pub fn check(config: &Config, checker: &mut Checker<'_>) {
    let labels = Vec::from_iter(config.listeners.iter().map(|it| it.label()));
    for (at, entry) in config.rate_limits.iter().enumerate() {
        let path = format!("rate_limits[{at}]");
        if !entry.listener.is_empty() && !labels.contains(&entry.listener) {
            let problem = format!(
                "names no listener; the listeners are: {}",
                labels.join(", ")
            );
            checker.report_error(&format!("{path}.listener"), &problem);
        }
        if entry.messages_per_second.is_none() && entry.bytes_per_second.is_none() {
            checker.report_error(
                &path,
                "has no effect; set `messages_per_second` or `bytes_per_second`",
            );
        }
    }
}
