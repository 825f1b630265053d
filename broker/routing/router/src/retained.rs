//! Retained messages of all topics.

mod client_states;
pub mod fetches;
mod late_disconnects;
pub mod limits;
pub mod merge;
pub mod scan;
mod stamp_floor;
pub mod storage;
pub mod store;
pub mod values;
pub mod withholding;
