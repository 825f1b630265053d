//! `listeners`: open MQTT listeners.

use dunlin_api::operations::{Listener, Listeners};

use crate::call::Call;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReplies;

pub async fn list(call: &Call) -> Answer<Listeners> {
    let open = call.admin.listeners.borrow().open_listeners();
    let listeners = open.into_iter().map(|listener| Listener {
        name: listener.name,
        node: call.admin.name.clone(),
        address: listener.address,
        protocol: listener.protocol.into(),
        tls: listener.tls,
        path: listener.path,
        connections: listener.connections,
    });
    let (listeners, missing) = (listeners.collect(), Vec::new());
    Ok(Listeners { listeners, missing })
}

pub fn merge(answers: NodeReplies) -> Answer<Listeners> {
    let (listeners, missing) = answers.join(|part: Listeners| part.listeners)?;
    Ok(Listeners { listeners, missing })
}
