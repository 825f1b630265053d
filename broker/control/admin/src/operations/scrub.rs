//! `store/scrub`: checks and repairs the stored files.

use dunlin_api::scrub::Scrubs;

use crate::call::Call;
use crate::http::parameter::NODE;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReplies;
use crate::route::Route;

pub fn routes() -> Vec<Route> {
    let about_start = "Start to check and repair all stored files; done when `requested` is false";
    let routes = [
        Route::get(
            "store/scrub",
            "Results of the scrub, and damaged files",
            status,
        ),
        Route::post("store/scrub", about_start, start),
    ];
    routes
        .map(|route| route.with_parameters(&[NODE]).on_all_nodes(merge))
        .into()
}

async fn start(call: &Call) -> Answer<Scrubs> {
    call.admin.scrubber.request();
    status(call).await
}

async fn status(call: &Call) -> Answer<Scrubs> {
    Ok(Scrubs {
        nodes: vec![call.admin.scrubber.status(&call.admin.name)],
        missing: Vec::new(),
    })
}

fn merge(replies: NodeReplies) -> Answer<Scrubs> {
    let (parts, missing) = replies.parts_or_missing::<Scrubs>();
    let mut nodes = Vec::from_iter(parts.into_iter().flat_map(|part| part.nodes));
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    Ok(Scrubs { nodes, missing })
}
