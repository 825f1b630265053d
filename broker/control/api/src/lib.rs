//! Requests and responses of the admin API below `/api/v1`, shared by the admin server and the command line.
//!
//! This crate only describes JSON. Routes and handlers are in `dunlin-admin`, which generates the OpenAPI description
//! from these types, so the comments here are written for users of the API.
//!
//! Responses also come from nodes and brokers of other releases. Reading one therefore ignores unknown fields, gives
//! missing fields their default, and accepts any word in fields such as `state`. Request bodies are read strictly.
//! Start reading at `response.rs`.

#[macro_use]
mod response;

pub mod access;
pub mod audit;
pub mod bans;
pub mod bridges;
pub mod clients;
pub mod cluster;
pub mod explain;
pub mod feeds;
pub mod history;
pub mod messages;
pub mod operations;
pub mod overview;
pub mod rules;
pub mod scrub;
pub mod settings;
pub mod sign_in;
pub mod tenants;
pub mod topics;
pub mod user_transfer;

pub use response::{Anything, Error, Nothing};
