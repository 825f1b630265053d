//! Command line of `dunlin`: its arguments, its help, and all commands except the broker itself.
//!
//! Commands either work on files, or call the operations of `dunlin-api` on a running broker.
//! Start reading at [`run()`].

pub mod arguments;
pub mod commands;
mod error;
mod help;
mod run;

pub use help::parse_arguments;
pub use run::run;
