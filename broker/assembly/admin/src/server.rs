//! HTTP server on the admin address.

mod acceptor;
pub mod connections;
mod health;
mod https;
mod mqtt;
mod probes;
mod requests;
pub mod startup;
mod waiting;
mod waiting_tokens;
