//! Connects a new link to the host of its feed, or to those of all its partitions.

#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use crate::definition::{FeedId, Settings};
use crate::host::HostContext;
use crate::link::{Answer, Consumer, FrameToConsumer, Link, Peer, Request};
use crate::management::{ManageError, Reply};
use crate::placement::Placement;
use crate::queue::Merger;
use crate::{remote, remote_systems};

/// Interval between attempts to reach a host.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum time to open a stream to another node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Passes the channel of a new consumer or management request to the task that serves the queue or stream, or forwards
/// its frames to the node that runs this task. Waits if no node serves the queue or stream yet.
pub(crate) async fn route_to_host<P: Placement>(
    context: Rc<HostContext<P>>,
    id: FeedId,
    mut peer: Peer,
) {
    let HostContext {
        feeds,
        router,
        placement,
        ..
    } = &*context;
    if id.is_remote_system() && matches!(peer.request, Request::Watch) {
        return remote_systems::start_host(&context, &id, None);
    }
    let client_id = id.client_id();
    while !peer.offers.is_closed() {
        if let Request::Consume(consumer, window) = &peer.request {
            match feeds.catalog().get(&id.whole()) {
                Some(queue) if queue.partitioning == *id.partitioning() => {}
                Some(queue) if id.partition().is_none() => {
                    let request = (consumer.clone(), *window);
                    return Box::pin(consume_partitions(
                        &context,
                        queue.partitions().collect(),
                        peer,
                        request,
                    ))
                    .await;
                }
                // The partition has turned out not to exist. The end of this link makes its consumer notice that.
                Some(_) => return sleep(RETRY_INTERVAL).await,
                None => {}
            }
        }
        if let Some(host) = feeds.0.hosts.lock().get(&id) {
            // If the host has just stopped, the link ends.
            return drop(host.send(peer));
        }
        if placement.is_session_on_other_node(&client_id) {
            let new_owner = placement.wait_for_new_owner(&client_id);
            let connect = async {
                let mut stream = placement.connect(&client_id).await?;
                let mut request = Vec::new();
                remote::encode(router, &(id.clone(), peer.request.clone()), &mut request);
                stream.write_all(&request).await?;
                stream.flush().await?;
                std::io::Result::Ok(stream)
            };
            if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, connect).await {
                tokio::select! {
                    biased;
                    () = remote::forward_frames(router, stream, &mut peer.answers, &peer.offers) => {}
                    // A node that has lost its store in a failover can still be reachable, and keep the link alive.
                    () = new_owner => {}
                }
                // Pause, because consumers open a new link as soon as this one ends.
                return sleep(RETRY_INTERVAL).await;
            }
        } else if id.is_remote_system() {
            return remote_systems::serve_link(&context, &id, peer);
        } else if matches!(peer.request, Request::Manage(_))
            && feeds.definition_of(&id).is_none()
            && router.session(&client_id).is_none()
        {
            return peer.offer(FrameToConsumer::Reply(Reply::Failed(ManageError::NotFound)));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Serves a consumer from the partitions `ids` of a queue, until it leaves or they are no longer declared.
async fn consume_partitions<P: Placement>(
    context: &Rc<HostContext<P>>,
    ids: Vec<FeedId>,
    mut peer: Peer,
    (consumer, window): (Consumer, u16),
) {
    let settings = || match &context.feeds.definition_of(&ids[0])?.settings {
        Settings::Queue(settings) => Some(settings.clone()),
        Settings::Stream(_) => None,
    };
    let open = |id: &FeedId| {
        let (link, host_end) = Link::new(Request::Consume(consumer.clone(), window));
        spawn_local(route_to_host(context.clone(), id.clone(), host_end));
        link
    };
    let mut links = Vec::from_iter(ids.iter().map(open));
    let mut merger = Merger::new(
        consumer.clone(),
        window,
        ids.len(),
        settings().unwrap_or_default(),
    );
    let mut timer = pin!(sleep(Duration::ZERO));
    poll_fn(|task| {
        let now = context.router.now().monotonic;
        let mut has_ended = false;
        while !has_ended && let Poll::Ready(answer) = peer.answers.poll_recv(task) {
            let answer = answer.map_or(Answer::Leave, |answer| *answer);
            has_ended = answer == Answer::Leave;
            merger.answer(answer, now);
        }
        match settings() {
            Some(settings) => merger.settings = settings,
            None if has_ended => {}
            None => {
                merger.answer(Answer::Leave, now);
                has_ended = true;
            }
        }
        if !has_ended {
            // The paused partitions get the free room first. Otherwise, a busy one that isn't paused could keep it.
            merger.step(now);
            for (partition, link) in links.iter_mut().enumerate() {
                while let Poll::Ready(frame) = link.poll_next_frame(task) {
                    if let Some(frame) = frame {
                        merger.receive(partition, frame, now);
                    } else {
                        *link = open(&ids[partition]);
                        merger.reconnect(partition);
                    }
                }
            }
            if let Some(due) = merger.step(now) {
                timer.as_mut().reset(Instant::now() + (due - now));
                if timer.as_mut().poll(task).is_ready() {
                    task.waker().wake_by_ref();
                }
            }
        }
        for (partition, answer) in merger.answers.drain(..) {
            links[partition].answer(answer);
        }
        for frame in merger.frames.drain(..) {
            peer.offer(frame);
        }
        if has_ended {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}
