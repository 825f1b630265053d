//! Retained messages of all topics.

pub mod limits;
pub mod merge;
pub mod scan;
pub mod store;
pub mod values;
pub mod withholding;
