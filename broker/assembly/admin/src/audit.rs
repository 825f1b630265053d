//! `audit`: the audit trail of the cluster. `requests` makes its entries, `crate::exchange` copies them between nodes, and
//! `context::audit` stores them.

pub mod list;
pub mod requests;

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::context::Admin;
use crate::exchange::audit as exchange;

/// Period in which repeats of a request share an entry.
const REPEAT_PERIOD: Duration = Duration::from_secs(60);
/// Pause after new entries were written and announced, in which further ones accumulate.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);
/// Pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for which the shutdown waits for the last entries.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes this node's entries, and exchanges entries with the other nodes. Returns only in a failover instance, which
/// gets all its requests through other nodes.
pub async fn run(admin: Rc<Admin>) {
    if admin.config.running().at_start.is_failover {
        return;
    }
    if let Err(error) = admin.audit.load().await {
        tracing::warn!(%error, "cannot read the audit trail in data_dir, retrying at its next use");
    }
    tokio::join!(
        write_entries(&admin),
        end_periods(&admin),
        exchange::poll(&admin)
    );
}

/// Writes and announces the remaining entries and counts at shutdown.
pub async fn close_audit_trail(admin: &Rc<Admin>) {
    if admin.audit.end_period() {
        let close = async { tokio::join!(admin.audit.flush(), exchange::announce(admin)) };
        // Nodes that miss the announcement get the entries when this one returns.
        let _ = timeout(CLOSE_TIMEOUT, close).await;
    }
}

async fn write_entries(admin: &Rc<Admin>) {
    loop {
        admin.audit.wait_for_entries().await;
        while !admin.audit.flush().await {
            // Other nodes can keep the entries that this disk refuses.
            exchange::announce(admin).await;
            sleep(RETRY_INTERVAL).await;
        }
        exchange::announce(admin).await;
        sleep(BATCH_INTERVAL).await;
    }
}

async fn end_periods(admin: &Admin) {
    loop {
        sleep(REPEAT_PERIOD).await;
        admin.audit.end_period();
    }
}
