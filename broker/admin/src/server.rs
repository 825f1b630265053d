//! HTTP server on the admin address.

pub mod connections;
mod health;
mod https;
mod mqtt;
mod requests;
pub mod startup;
mod waiting;
mod waiting_tokens;
