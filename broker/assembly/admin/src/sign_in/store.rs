//! Changes of the sign-ins in the catalog.

use std::cell::Cell;
use std::convert::Infallible;

use dunlin_catalog::Catalog;
use dunlin_catalog::CommitError;
use dunlin_catalog::sign_ins::SignIns;

use crate::access::change::wait_for_other_nodes;
use crate::context::Admin;

/// Checks that sign-ins can be stored now.
///
/// # Errors
/// The broker has no data directory, or the cluster is unavailable.
pub fn check(admin: &Admin) -> Result<(), CommitError> {
    if !admin.catalog.is_writable() {
        return Err(CommitError::Unavailable(
            "sign-ins need store = \"disk\"".into(),
        ));
    }
    admin.catalog.check_available()
}

/// Applies `edit` on all nodes. Returns its result, and the nodes that have not confirmed the change.
///
/// # Errors
/// The change cannot be stored.
pub async fn change<T: Default>(
    admin: &Admin,
    edit: impl Fn(&mut SignIns) -> T,
) -> Result<(T, Vec<String>), CommitError> {
    check(admin)?;
    let result = Cell::default();
    let prepare = |base: &Catalog| {
        let mut sign_ins = base.sign_ins();
        result.set(edit(&mut sign_ins));
        let mut next = base.next();
        next.set_sign_ins(&sign_ins);
        Ok::<_, Infallible>(next)
    };
    let Ok((base, outcome)) = admin.catalog.change(None, prepare).await;
    outcome?;
    let missing = wait_for_other_nodes(admin, base.version + 1).await;
    Ok((result.take(), missing))
}
