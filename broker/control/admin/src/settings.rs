//! `settings`: shows and changes the managed settings, and with them queues, streams and access rules.
//!
//! ```text
//!  edits ─▶ change ─▶ check on all reachable nodes ─▶ commit ─▶ status of each node
//! ```

mod change;
mod check;
mod edits;
mod listing;
mod objects;
mod parsed_edit;
mod plugin_warnings;
mod status;
mod uploads;

use dunlin_api::feeds::Unconfirmed;
use dunlin_config::AdminRole;
use dunlin_config::managed::ManagedSettings;

use crate::http::request_body::BodyLimits;
use crate::route::Route;

/// Limits of a request with settings. Its bytes leave room for the largest file with the escapes of JSON.
const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: 2 * ManagedSettings::MAX_FILE_BYTES,
    values: ManagedSettings::MAX_VALUES,
    objects: ManagedSettings::MAX_TABLES,
    ..BodyLimits::LARGE
};

pub fn routes() -> Vec<Route> {
    let changes = [
        Route::post_json(
            "settings",
            "Change managed settings on all nodes",
            edits::edit,
        )
        .with_body_limits(BODY_LIMITS)
        .with_parameters(change::PARAMETERS)
        .with_confirmation_response::<Unconfirmed>(),
        Route::post_json(
            "settings/rollback",
            "Return to earlier managed settings",
            edits::roll_back,
        )
        .with_parameters(change::PARAMETERS)
        .with_confirmation_response::<Unconfirmed>(),
        Route::post_json(
            "settings/uploads",
            "Upload a file for managed settings",
            uploads::upload,
        )
        .with_body_limits(uploads::BODY_LIMITS),
        Route::post_json(
            "settings/check",
            "Check settings on this node, for another node that makes a change",
            check::check_for_node,
        )
        .with_body_limits(BODY_LIMITS),
    ];
    let mut routes = vec![
        Route::get(
            "settings",
            "Managed settings, and the objects that files define instead",
            listing::list,
        ),
        Route::get(
            "settings/history",
            "Recent changes of the managed settings",
            listing::history,
        ),
        Route::get(
            "settings/status",
            "Whether each node has applied the managed settings",
            status::status,
        )
        .with_parameters(&[status::VERSION]),
    ];
    routes.extend(changes.map(|route| route.with_role(AdminRole::Admin)));
    routes
}
