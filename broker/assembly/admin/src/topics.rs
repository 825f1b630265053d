//! API routes that search and browse topics, with their rates and recent values.
//!
//! A topic is known if it has a retained message, which all nodes have, or an entry in the topic history of a node.
//! The node that gets a request asks the others for the matching part of their history, and adds the retained messages.

mod activity;
pub mod list;
mod rows;
mod selection;
mod value;
pub mod values;
