//! Summarizes repeated incidents in the log.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use dunlin_router::Dispatch;
use tokio::time::sleep;

/// Interval at which repeated incidents, such as refused connections, are summarized in the log.
const INCIDENTS_INTERVAL: Duration = Duration::from_secs(60);

/// Logs how often incidents, such as refused connections, were repeated. Never returns.
pub async fn summarize_incidents(dispatch: Rc<RefCell<Dispatch>>) {
    loop {
        sleep(INCIDENTS_INTERVAL).await;
        dispatch.borrow().counters().incidents().summarize();
    }
}
