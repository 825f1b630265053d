//! The metadata thread: follows the metadata log, and performs the effects of its entries on links,
//! sessions and subscriptions.

mod channel;
mod conditions;
pub(crate) mod effects;
pub(crate) mod event_loop;
mod exits;
mod final_commit;
pub(crate) mod local_member;
mod pauses;
mod peer_info;
pub(crate) mod service;
