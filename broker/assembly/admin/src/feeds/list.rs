//! `queues` and `streams`: definitions and state. Each node knows all definitions, and the state of the queues and
//! streams whose messages it has.

use dunlin_api::feeds::{Queue, Queues, Stream, Streams};
use dunlin_queues::{FeedId, FeedKind, FeedStatus, ManageError};
use dunlin_topic::{TopicFilter, tenant};
use serde::de::DeserializeOwned;

use super::declare::obstacle;
use super::describe::{self, KnownFeed};
use super::merge::{self, Described};
use super::ownership;
use super::request::{failure, feed_id_from_path};
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::Answer;
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::{feed_state, tenant_scope};

pub async fn queues(call: &Call) -> Answer<Queues> {
    let all = known_feeds(call, |id| id.kind() == FeedKind::Queue).await;
    let queues = all.iter().map(|it| describe::queue(&call.admin, it));
    let queues = merge::by_name(queues);
    Ok(Queues {
        queues,
        missing: Vec::new(),
        obstacle: obstacle(call),
    })
}

pub async fn streams(call: &Call) -> Answer<Streams> {
    let mut all = known_feeds(call, |id| id.kind() == FeedKind::Stream).await;
    // `dunlin sub --since` asks for a filter as its MQTT client uses it.
    let wanted = call.text("topic").map(|topic| match &call.caller.tenant {
        Some(own) if tenant::of(topic).is_none() => tenant::topic(own, topic),
        _ => topic.to_owned(),
    });
    // The route has checked the parameter.
    if let Some(Ok(wanted)) = wanted
        .as_deref()
        .map(|it| TopicFilter::new_bounded(it, usize::MAX))
    {
        all.retain(|stream| {
            let mut topics = stream.definition.iter().flat_map(|it| &it.topics);
            topics.any(|it| it.as_subscription().filter.covers(wanted))
        });
    }
    let streams = all.iter().map(|it| describe::stream(&call.admin, it));
    let streams = merge::by_name(streams);
    Ok(Streams {
        streams,
        missing: Vec::new(),
        obstacle: obstacle(call),
    })
}

pub async fn queue(call: &Call) -> Answer<Queue> {
    find(call, describe::queue).await
}

pub async fn stream(call: &Call) -> Answer<Stream> {
    find(call, describe::stream).await
}

async fn find<T: Described>(call: &Call, describe: fn(&Admin, &KnownFeed) -> T) -> Answer<T> {
    let id = feed_id_from_path(call)?;
    let parts = known_feeds(call, |other| other.whole() == id).await;
    let found = merge::by_name(parts.iter().map(|part| describe(&call.admin, part))).pop();
    found.ok_or_else(|| failure(&id, ManageError::NotFound))
}

async fn known_feeds(call: &Call, is_wanted: impl Fn(&FeedId) -> bool) -> Vec<KnownFeed> {
    let admin = &call.admin;
    let is_wanted = |id: &FeedId| is_wanted(id) && ownership::is_visible(call, id);
    let mut hosted = feed_state::statuses_on_this_node(admin, &is_wanted).await;
    for status in &mut hosted {
        status
            .consumers
            .retain(|consumer| tenant_scope::owns(&call.caller, &consumer.client_id));
    }
    // A feed that is stopped for a move has no host, and may have no definition either.
    let mut ids = admin.feeds.feeds.stored();
    let catalog = admin.feeds.feeds.catalog();
    ids.extend(catalog.values().flat_map(|feed| feed.partitions()));
    let is_elsewhere = |id: &FeedId| is_wanted(id) && !hosted.iter().any(|status| status.id == *id);
    let elsewhere = ids.into_iter().filter(is_elsewhere);
    let elsewhere = Vec::from_iter(elsewhere.map(|id| (FeedStatus::empty(id), false)));
    let all = hosted.into_iter().map(|it| (it, true)).chain(elsewhere);
    let known = |(status, is_here): (FeedStatus, bool)| KnownFeed {
        definition: admin.feeds.feeds.definition_of(&status.id),
        status,
        is_here,
    };
    all.map(known).collect()
}

pub fn merge_queues(replies: NodeReplies) -> Answer<Queues> {
    let (parts, missing) = replies.bodies_and_missing_nodes::<Queues>()?;
    let obstacle = parts.first().and_then(|own| own.obstacle.clone());
    let queues = merge::by_name(parts.into_iter().flat_map(|part| part.queues));
    Ok(Queues {
        queues,
        missing,
        obstacle,
    })
}

pub fn merge_streams(replies: NodeReplies) -> Answer<Streams> {
    let (parts, missing) = replies.bodies_and_missing_nodes::<Streams>()?;
    let obstacle = parts.first().and_then(|own| own.obstacle.clone());
    let streams = merge::by_name(parts.into_iter().flat_map(|part| part.streams));
    Ok(Streams {
        streams,
        missing,
        obstacle,
    })
}

pub fn merge_one<T: Described + DeserializeOwned>(replies: NodeReplies) -> Answer<T> {
    let all = replies.replies.iter().filter_map(NodeReply::parse);
    let Some(mut best) = merge::by_name::<T>(all).pop() else {
        return Err(replies.first_success());
    };
    best.summary().missing = replies.unanswered();
    Ok(best)
}
