//! Sign-in of people. A sign-in gives a bearer token, whose digest all nodes know from the catalog.

pub mod current;
pub mod steps;
mod store;
