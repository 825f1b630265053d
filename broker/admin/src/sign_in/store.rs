//! Changes of the sign-ins in the managed document.

use std::cell::Cell;
use std::convert::Infallible;

use dunlin_subsystems::managed_access::document::Document;
use dunlin_subsystems::managed_access::sign_ins::SignIns;
use dunlin_subsystems::ports::CommitError;

use crate::access::change::wait_for_other_nodes;
use crate::context::Admin;

/// Checks that sign-ins can be stored now.
///
/// # Errors
/// The broker has no data directory, a node has an older release, or the cluster is unavailable.
pub async fn check(admin: &Admin) -> Result<(), CommitError> {
    if !admin.access.is_writable() {
        return Err(CommitError::Unavailable(
            "sign-ins need store = \"disk\"".into(),
        ));
    }
    admin.access.ensure_cluster_supports_settings().await
}

/// Applies `edit` on all nodes. Returns its result, and the nodes that have not confirmed the change.
///
/// # Errors
/// The change cannot be stored.
pub async fn change<T: Default>(
    admin: &Admin,
    edit: impl Fn(&mut SignIns) -> T,
) -> Result<(T, Vec<String>), CommitError> {
    check(admin).await?;
    let result = Cell::default();
    let prepare = |base: &Document| {
        let mut next = base.clone();
        next.version += 1;
        result.set(edit(&mut next.sign_ins));
        Ok::<_, Infallible>(next)
    };
    let Ok((base, outcome)) = admin.access.change(None, prepare).await;
    outcome?;
    let missing = wait_for_other_nodes(admin, base.version + 1).await;
    Ok((result.take(), missing))
}
