//! Planning of a message without publishing it.

use super::Dispatch;
use crate::publication::Publication;
use crate::publish::delay::NotAdmitted;
use crate::publish::fan_out::FanOut;
use crate::publish::plan::Plan;
use crate::publish::readers::RemoteReaders;
use crate::publish::routing_plan::RoutingPlan;
use crate::router::Router;

impl Dispatch {
    /// Returns what [`Dispatch::publish`] would do with a message now: which clients and nodes get it, and whether it
    /// is retained. Has no effect: nothing is queued, sent or counted, and the round-robin order of shared
    /// subscriptions doesn't advance.
    ///
    /// The publisher's permissions and the checks of its connection are not included; see `dunlin-connection`. For a
    /// message with unknown content, any payload that isn't empty will do: an empty one would clear the retained
    /// message.
    pub fn plan(&mut self, publication: &Publication<'_>) -> RoutingPlan {
        self.preview(publication, |_, router, plan| {
            RoutingPlan::new(plan, publication.origin, router)
        })
    }

    /// Returns whether a full queue on any node would refuse a message now, without publishing the message. Reports that
    /// queue if it is on this node.
    pub fn would_refuse(&mut self, publication: &Publication<'_>) -> bool {
        self.preview(publication, |fan_out, router, plan| {
            match fan_out.find_refusal(router, plan) {
                Some(NotAdmitted::Refuse(queue)) => fan_out.refuse(router, plan, queue).is_refused,
                Some(NotAdmitted::Wait(_)) | None => false,
            }
        })
    }

    /// Returns the session stores on other nodes that have subscribers of a message, without publishing it.
    pub fn remote_readers(&mut self, publication: &Publication<'_>) -> RemoteReaders {
        match &mut self.fan_out.forwarder {
            Some(forwarder) => RemoteReaders::new(&self.router, &mut **forwarder, publication),
            None => RemoteReaders::default(),
        }
    }

    /// Plans a message without publishing it, and returns what `inspect` makes of the plan.
    fn preview<T>(
        &mut self,
        publication: &Publication<'_>,
        inspect: impl FnOnce(&mut FanOut, &Router, &Plan<'_>) -> T,
    ) -> T {
        let Dispatch {
            router,
            cache,
            fan_out,
            ..
        } = self;
        let topic = publication.topic;
        let parts = publication.parts();
        let origin = publication.origin;
        let mut plan = Plan::new(router, cache, topic, &parts, origin, fan_out.is_for_peers);
        fan_out.plan_remote(&mut plan, origin, true);
        inspect(fan_out, router, &plan)
    }
}
