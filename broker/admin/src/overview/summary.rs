//! `overview`: summary of the whole broker.

use super::collect::collect;
use super::merge::merge;
use crate::http::parameter::NODE;
use crate::http::reply;
use crate::route::Route;

pub const ROUTES: &[Route] = &[Route::get(
    "overview",
    "State of the broker, open problems, and statistics of the last five minutes",
    |call| {
        Box::pin(async move {
            let mut overview = collect(&call.admin).await;
            overview["figures"] = call.admin.live_stats.history();
            reply::json(&overview)
        })
    },
)
.with_parameters(&[NODE])
.on_all_nodes(|answers| reply::json(&merge(answers.replies, answers.missing)))];
