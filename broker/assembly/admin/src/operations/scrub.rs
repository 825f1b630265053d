//! `store/scrub`: checks and repairs the stored files.

use dunlin_api::scrub::Scrubs;

use crate::call::Call;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReplies;

pub async fn start(call: &Call) -> Answer<Scrubs> {
    call.admin.scrubber.request();
    status(call).await
}

pub async fn status(call: &Call) -> Answer<Scrubs> {
    Ok(Scrubs {
        nodes: vec![call.admin.scrubber.status(&call.admin.name)],
        missing: Vec::new(),
    })
}

pub fn merge(replies: NodeReplies) -> Answer<Scrubs> {
    let (parts, missing) = replies.parts_or_missing::<Scrubs>();
    let mut nodes = Vec::from_iter(parts.into_iter().flat_map(|part| part.nodes));
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    Ok(Scrubs { nodes, missing })
}
