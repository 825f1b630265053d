//! Tests of the command line that need no process.

mod check;
#[cfg(feature = "cluster")]
mod corpus;
