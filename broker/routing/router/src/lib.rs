//! Delivers published messages to the queues of subscribed sessions.
//!
//! ```text
//!  connection ─▶ Dispatch::publish ─▶ Plan ─▶ execution ─▶ queues of sessions ─▶ their connections
//!                                      │          ├──────▶ store, retained messages
//!                   topic index, limits, routes   └──────▶ other nodes
//! ```
//!
//! [`Router`] is shared by all threads. Each thread publishes through its own [`Dispatch`], which caches topic lookups.
//! Each message is routed by one plan, which is made before anything happens to the message. [`Dispatch::plan`] returns
//! this plan without publishing.
//!
//! [`Router::attach`] and [`Router::detach`] start and end a connection's ownership of a session: client directory,
//! session takeover, wills and session expiry.
//!
//! The router does no disk or network I/O: storage and other nodes are behind the traits in [`ports`]. It knows no
//! access rules: callers ask `dunlin-auth` before they publish or subscribe, and give each session its
//! [`ports::ReadAccess`], which decides about messages before they enter the session's queue.
//!
//! # Layers
//!
//! Each module depends only on those below it:
//!
//! | Module | Purpose |
//! |---|---|
//! | `listing` | Counts and sorted pages of sessions and subscriptions |
//! | `feed_session` | Sessions that keep the messages of declared queues and streams |
//! | `balancing` | Moves of waiting messages between the members of shared subscriptions |
//! | `partitions` | Share of the messages that a partition of a queue, stream or connector gets |
//! | `lifecycle` | Start, handover, expiry and end of sessions, and their moves between nodes |
//! | `publish` | Plan for each message, and its execution |
//! | `router` | [`Router`], which combines the components below |
//! | `acceptance` | Time, ID and publisher that each new message gets |
//! | `large_fan_outs` | Messages with very many recipients, which are queued in slices |
//! | `stored_originals` | Stored messages of shared subscriptions that members with clean sessions have |
//! | `publication` | Input and result of publishing |
//! | `retained` | Retained messages, their limits, and their delivery to new subscribers |
//! | `subscriptions` | Topic index, shared subscriptions, observers, and announcements to other nodes |
//! | `queues` | Space in the queues, and deliveries from any thread |
//! | `sessions` | Sessions with their queues, and the table of all sessions |
//! | `presence`, `tenants` | Format and state of client events; usage of each tenant |
//! | `ticks` | Shared wake-ups of periodic tasks, and whether the process is idle |
//! | `credit` | Turns of the publishers that are faster than another node |
//! | `ports`, `settings` | Interfaces to storage, access rules and other nodes; limits |
//! | `downtime` | Messages that have aged while the broker was down |
//!
//! Start reading at [`Dispatch::publish`], then `publish/plan.rs` and `publish/execution.rs`.
#![forbid(unsafe_code)]

mod acceptance;
pub mod admission;
mod availability;
mod balancing;
mod credit;
mod downtime;
mod feed_session;
mod large_fan_outs;
mod lifecycle;
mod listing;
mod memory;
mod orphaned_backlogs;
mod paging;
mod partitions;
pub mod ports;
mod presence;
mod publication;
mod publish;
mod queues;
mod received;
mod restore;
mod restore_plan;
mod retained;
mod retentions;
mod router;
mod selection;
mod sessions;
mod settings;
mod store_log;
mod stored_originals;
mod subscriptions;
mod tenants;
mod ticks;
mod unconfirmed_wills;
mod will_access;

pub use availability::{NODE_ISOLATED, ServiceState};
pub use balancing::balance_groups;
pub use credit::{Credit, CreditWindows};
pub use downtime::{Downtime, EarlierMessages};
pub use feed_session::FeedSession;
pub use lifecycle::arrival::ArrivingSession;
pub use lifecycle::attach::Attached;
pub use lifecycle::backlog_copy::{BacklogExport, BacklogImport, BacklogPart};
pub use lifecycle::departure::DepartingSession;
pub use lifecycle::detach::DetachRequest;
pub use lifecycle::moved_entry::MovedEntry;
pub use lifecycle::precopy::{PrecopyReader, PrecopyWriter};
pub use lifecycle::presence::{OnlineScan, Presence};
pub use lifecycle::purge::purge;
pub use lifecycle::removed_store::drain_node_queue;
pub use lifecycle::repeated_events::RepeatFilter;
pub use lifecycle::revocation::{revoke, revoke_if};
pub use listing::Listing;
pub use memory::{MemoryBudget, MemoryPressure};
pub use orphaned_backlogs::OrphanedBacklog;
pub use paging::Paging;
pub use partitions::{InvalidKey, Key, MAX_PARTITIONS, Partition, PartitionCache, Partitioning};
pub use ports::recipients::Recipients;
pub use presence::details::{EventDetails, MAX_EVENT_DETAILS_BYTES};
pub use presence::record::PresenceRecord;
pub use presence::rules::EventRules;
pub use publication::{Origin, Publication, Published, Sender};
pub use publish::burst::PublishedBurst;
pub use publish::delay::{Delayed, Obstacle};
pub use publish::dispatch::Dispatch;
pub use publish::plan::RetainedPlan;
pub use publish::readers::{GroupStores, Readers, RemoteReaders};
pub use publish::routing_plan::{
    NodeDelivery, NodeDeliveryState, PlannedGroup, PlannedSession, QueueState, RoutingPlan,
    ShareTarget,
};
pub use publish::slices::SliceOutcome;
pub use queues::backlogs::QueueMemory;
pub use queues::backlogs::TenantMessageErasureRequest;
pub use queues::dropped::{DISCONNECT_EVENT, REFUSAL_EVENT, report_expired};
pub use queues::expiry::MessageExpiry;
pub use queues::limits::{LimitsWaivedWithDiskBacklog, QueueLimits, QueueUsage, WhenFull};
pub use queues::overflow::QueueFillLevel;
pub use queues::refused::RefusedFilter;
pub use queues::remedy::{remedy_for_dead_letters, remedy_for_full_queue, shell_arguments};
pub use restore::RestoredSession;
pub use restore_plan::RestorePlan;
pub use retained::fetches::{FetchOrder, RetainedFetch};
pub use retained::limits::RetainedLimit;
pub use retained::scan::{RETAINED_TOPICS_PER_STEP, ScanOutcome};
pub use retained::storage::RetainedCopy;
pub use retained::withholding::WithholdCheck;
pub use retentions::Retention;
pub use router::Router;
pub use router::downtime::CLOCK_CHECK_INTERVAL;
pub use router::retained_fetches::OnDemand;
pub use router::waiting::FullQueue;
pub use selection::{BacklogView, SelectionStep, Selector};
pub use sessions::access::{CheckScope, SessionAccess};
pub use sessions::backlog_transfer::BacklogTransfer;
pub use sessions::claim::{AttachError, AttachRequest, Claimant};
pub use sessions::client_info::{
    ClientInfo, ClientView, ConnectionDetails, Revocation, StreamBacklog,
};
pub use sessions::control::{ANY_CONNECTION, Control};
pub use sessions::detached::{DetachedSession, PreviousConnection};
pub use sessions::directory::ScannedSession;
pub use sessions::disconnects::DisconnectRecord;
pub use sessions::labels::{Labels, MAX_LABEL_BYTES};
pub use sessions::mount_points::MountPoints;
pub use sessions::queue::{PushOutcome, TakeOutcome};
pub use sessions::reserved_ids::BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX;
pub use sessions::session::{
    BRIDGE_CLIENT_ID_PREFIX, DEAD_LETTERS_CLIENT_ID_PREFIX, NODE_CLIENT_ID_PREFIX,
    QUEUE_CLIENT_ID_PREFIX, STREAM_CLIENT_ID_PREFIX, Session, is_feed_client_id,
};
pub use sessions::traffic::{Traffic, TrafficRates, TrafficTotals};
pub use sessions::unloaded::LoadHook;
pub use settings::{RetainedLimits, Settings};
pub use stored_originals::SHARED_MESSAGES_ON_DISK_QUEUE_ID;
pub use subscriptions::groups::{Group, group_identifier};
pub use subscriptions::observe::ObserverHandle;
pub use subscriptions::observer::{ObservedTopic, Observer};
pub use subscriptions::replaced::QueueFilters;
pub use subscriptions::strategy::{ShareKey, ShareStrategy};
pub use subscriptions::subscribe::{SubscribeOutcome, SubscribeRequest};
pub use subscriptions::subscriber::{EnumLayoutNiche, SessionTarget};
pub use subscriptions::target::{PartitionTarget, Target};
pub use tenants::{TenantAccount, TenantUsage, Tenants, UsageCounter};
pub use ticks::Ticks;
pub use will_access::{WillAccess, WillOwner};
