//! Connects the ban table, which workers check, with the managed document. Decision 089 explains the design.
//!
//! ```text
//!  store    mirrors the document into the table, and stores the changes of the table in the document
//!  limits   number of bans that operators and tenants may set
//!  file     `bans.json`, with the entries of the table that the document cannot restore
//!  record   form of a ban in the API and in `bans.json`
//! ```

pub mod file;
pub mod limits;
pub mod record;
pub mod store;
