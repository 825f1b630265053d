//! Operations of the admin API below `/api/v1`, shared by the admin server and the command line.
//!
//! Each module declares the operations of one topic as constants, such as [`bans::ADD`], followed by their parameters
//! and their JSON. `dunlin-admin` binds them to handlers, and derives routing, validation, permissions, the audit trail
//! and the OpenAPI description. Clients build an [`ApiRequest`] from them. This crate sends and handles nothing. The
//! comments of the JSON types become part of the OpenAPI description, so they are written for users of the API.
//!
//! Responses also come from nodes and brokers of other releases. Reading one therefore ignores unknown fields, gives
//! missing fields their default, and accepts any word in fields such as `state`. Request bodies are read strictly.
//! Start reading at `bans.rs`, then `operation.rs` and `response.rs`.

#[macro_use]
mod response;

pub mod access;
pub mod alarm_kind;
pub mod audit;
pub mod bans;
pub mod bridges;
pub mod clients;
pub mod cluster;
mod error;
pub mod explain;
pub mod feeds;
pub mod history;
mod integer;
pub mod merge;
pub mod messages;
pub mod operation;
pub mod operations;
pub mod overview;
pub mod parameter;
mod request;
pub mod rules;
pub mod scopes;
pub mod scrub;
pub mod settings;
pub mod sign_in;
pub mod tenants;
pub mod tokens;
pub mod topics;
pub mod user_transfer;

pub use error::{Error, ErrorCode};
pub use request::ApiRequest;
pub use response::{Anything, Nothing};
