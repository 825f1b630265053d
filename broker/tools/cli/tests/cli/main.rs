//! Tests of the command line that need no process.

mod check;
mod corpus;
mod remedies;
