//! Explanations of whether a message would be delivered.

use crate::Anything;
use crate::operation::{Audit, Operation, Role};
use crate::parameter::{NODE, Parameter, ParameterType};

pub const EXPLAIN: Operation<(), Explanation> = Operation::get(
    "explain",
    "explain",
    "Explain whether a message from or to a client would be delivered",
)
.parameters(PARAMETERS)
.on_all_stores();

pub const RECIPIENTS: Operation<(), Recipients> = Operation::get("list_recipients", "recipients",
    "Clients, bridges, webhooks, queues and streams on one node that get a message, with the state of their queues",
)
.parameters(&[TOPIC, QOS, NODE]);

pub const COUNT_READERS: Operation<Anything, Anything> = Operation::post(
    "count_recipients",
    "recipients",
    "Numbers of subscribers that may and may not read published messages; only for nodes",
)
.role(Role::Admin)
.audit(Audit::Unrecorded);

const PARAMETERS: &[Parameter] = &[
    Parameter::text("client", "Client ID").required(),
    Parameter::new(
        "topic",
        ParameterType::Topic,
        "Topic name as the client uses it; with the action receive also `$queue/NAME` or `$stream/NAME`, which a topic may follow",
    )
    .required(),
    Parameter::flag(
        "mounted",
        "Remove the client's mount point or tenant from the start of `topic`, as other answers of the API have it",
    ),
    Parameter::new(
        "action",
        ParameterType::OneOf(&["publish", "receive"]),
        "Whether the client publishes the message or receives it; default publish",
    ),
    Parameter::text("user", "Assume a client with this user name, instead of looking for a session",
    ),
    Parameter::text("listener", "Assume a client on this listener; default with user: the first one",
    ),
    NODE,
];
const TOPIC: Parameter = Parameter::new(
    "topic",
    ParameterType::Topic,
    "Topic name, with any mount point",
)
.required();
const QOS: Parameter = Parameter::new(
    "qos",
    ParameterType::OneOf(&["0", "1"]),
    "QoS of the message; default 1",
);

responses! {
    /// Results of the checks on a message's way from publisher to subscriber.
    pub struct Explanation {
        /// Whether the message would be delivered, which means that it passes every check in `steps`.
        pub arrives: bool,
        /// Index of the first step that the message doesn't pass.
        pub stops_at: Option<usize>,
        /// Checks in the order in which the broker makes them.
        pub steps: Vec<Step>,
    } optional {
        /// Whether the client has no session, so that the checks used an assumed user name and listener.
        pub assumed: Option<bool>,
        /// Nodes that didn't reply.
        pub missing: Option<Vec<String>>,
    }

    /// Result of one check.
    pub struct Step {
        /// Name of the check, such as `Permission`.
        pub title: String,
        /// Explanation of the result.
        pub text: String,
        /// Whether the message passes this check and continues on its way to the subscribers.
        pub passed: bool,
        /// Lines around the access rule that decided, if it is in a file.
        pub excerpt: Option<Excerpt>,
    } optional {
        /// Whether this check lets the message through, but has found that some subscribers would get it late or not at
        /// all.
        pub warning: Option<bool>,
    }

    /// Lines of a file with access rules.
    pub struct Excerpt {
        /// Path of the file.
        pub file: String,
        /// Number of the first line in `lines`.
        pub from: usize,
        /// Number of the line with the rule.
        pub line: usize,
        /// Text of the lines.
        pub lines: Vec<String>,
    }

    /// Subscribers on one node that have a matching subscription, apart from the dashboard.
    pub struct Recipients {
        /// Name of the node that has these subscribers. Set by the node that has requested the list, and never
        /// serialized.
        #[serde(skip)]
        pub node: Option<String>,
        /// Whether the node hasn't replied, so that its subscribers are unknown. Never serialized.
        #[serde(skip)]
        pub is_silent: bool,
        /// Some of the clients: those with full or dropping queues, then offline ones, then those with the longest queues.
        pub clients: Vec<ClientQueue>,
        /// Number of clients, including those that aren't listed.
        pub total_clients: usize,
        /// Number of clients whose queue is full.
        pub full_queues: usize,
        /// Bridges, webhooks and connectors that get the message.
        pub bridges: Vec<BridgeDelivery>,
        /// Client IDs of subscribers that may not read the topic.
        pub denied: Vec<String>,
        /// Declared queues and streams whose filters match the topic.
        pub queues_and_streams: Vec<Storing>,
    } optional {
        /// Client IDs of offline subscribers that miss the message, because they would get it with QoS 0.
        pub offline_qos0: Option<Vec<String>>,
        /// Shared subscriptions with a member on this node that can take the message.
        pub shared: Option<Vec<String>>,
    }

    /// Outcome of a message in a declared queue or stream whose filters match its topic.
    pub struct Storing {
        /// Kind and name, such as `queue jobs`.
        pub name: String,
        /// Short reason why no worker gets the message now, such as `full`.
        pub obstacle: Option<String>,
        /// Whether the queue or stream stores the message.
        pub stores: bool,
        /// Whether the queue or stream makes the broker refuse the message.
        pub refuses: bool,
        /// Sentences about what happens to the message.
        pub text: String,
    }

    /// Client that gets a message, with the state of its queue.
    pub struct ClientQueue {
        /// Client ID.
        pub client_id: String,
        /// Whether the client is connected.
        pub connected: bool,
        /// Whether the queue has no room.
        pub queue_full: bool,
        /// Whether the queue has dropped messages in the last seconds.
        pub queue_dropping: bool,
        /// Number of queued messages, including those in flight if the client is offline.
        pub queued_messages: usize,
    } optional {
        /// Outcome for the message if the queue is full: `accept`, `wait`, `refuse`, `disconnect`, `drop_new` or `drop_oldest`.
        pub verdict: Option<String>,
        /// Name of the setting whose limit the full queue has reached.
        pub limit: Option<String>,
    }

    /// Bridge, webhook or connector that gets a message.
    pub struct BridgeDelivery {
        /// Kind and name, such as `bridge cloud`.
        pub name: String,
        /// Short reason why the message isn't forwarded now, such as `not connected`.
        pub obstacle: Option<String>,
        /// Sentences about what happens to the message.
        pub text: String,
    } optional {
        /// Outcome for the message if the queue is full: `accept`, `wait`, `refuse`, `drop_new` or `drop_oldest`.
        pub verdict: Option<String>,
    }
}

impl Step {
    /// Creates a step without a warning.
    pub fn new(title: &str, passed: bool, text: impl Into<String>) -> Self {
        Step {
            title: title.into(),
            text: text.into(),
            passed,
            warning: Some(false),
            excerpt: None,
        }
    }

    /// Creates the result of a delivery check that has found that some subscribers would get the message late or not at
    /// all. If other subscribers still get it (`reaches_others`), the check counts as passed with a warning, and
    /// otherwise as failed.
    pub fn with_delivery_problem(
        title: &str,
        reaches_others: bool,
        text: impl Into<String>,
    ) -> Self {
        Step {
            warning: Some(reaches_others),
            ..Step::new(title, reaches_others, text)
        }
    }
}
