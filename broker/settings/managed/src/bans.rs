//! Connects the ban table, which workers check, with the catalog. Decision 089 explains the design.
//!
//! ```text
//!  store    mirrors the catalog into the table, and stores the changes of the table in the catalog
//!  limits   number of bans that operators and tenants may set
//!  file     `bans.json`, with the entries of the table that the catalog cannot restore
//!  record   form of a ban in the API and in `bans.json`
//! ```

pub mod file;
pub mod limits;
pub mod record;
pub mod store;
