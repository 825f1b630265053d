//! `listeners`: open MQTT listeners.

use serde_json::json;

use crate::context::Admin;
use crate::http::parameter::NODE;
use crate::http::reply::{self, Reply};
use crate::route::Route;

pub const ROUTES: &[Route] = &[Route::get("listeners", "Open MQTT listeners", |call| {
    Box::pin(async move { list(&call.admin) })
})
.with_parameters(&[NODE])
.on_all_nodes(|answers| answers.merge_lists("listeners", None))];

fn list(admin: &Admin) -> Reply {
    let open = admin.listeners.borrow().open_listeners();
    let listeners = open.iter().map(|listener| {
        json!({
            "name": listener.name,
            "node": admin.name,
            "address": listener.address,
            "protocol": listener.protocol,
            "tls": listener.tls,
            "path": listener.path,
            "connections": listener.connections,
        })
    });
    reply::json(&json!({ "listeners": listeners.collect::<Vec<_>>(), "missing": [] }))
}
