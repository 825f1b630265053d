//! Periodic tasks of the broker, such as expiring sessions and watching the memory use.

mod memory;
mod sessions;
mod storage;
pub mod system_topics;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use dunlin_router::Dispatch;
use tokio::time::sleep;

pub use memory::{enable_large_pages, watch_memory};
pub use sessions::{expire_retained, process_due_sessions, report_clients_offline_after_crash};
pub use storage::watch_disk_space;

/// Interval at which repeated incidents, such as refused connections, are summarized in the log.
const INCIDENTS_INTERVAL: Duration = Duration::from_secs(60);

/// Logs how often incidents, such as refused connections, were repeated. Never returns.
pub async fn summarize_incidents(dispatch: Rc<RefCell<Dispatch>>) {
    loop {
        sleep(INCIDENTS_INTERVAL).await;
        dispatch.borrow().counters().incidents().summarize();
    }
}
