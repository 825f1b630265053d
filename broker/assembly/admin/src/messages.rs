//! API routes for messages: publishing, retained messages, and live views of topics, packets and dropped messages.

pub mod drops;
pub mod numbers;
pub mod payload;
pub mod publish;
mod publisher;
pub mod readers;
mod request_reply;
pub mod retained;
pub mod sparkplug;
mod tenant_drops;
pub mod topics;
pub mod trace;
