//! Users, access rules, queues, streams and settings that operators manage through the dashboard, the API and the command line.
//!
//! ```text
//!  leftovers   rules of users that were deleted from a password file
//!  deletions   deletes the messages of deleted queues and streams
//!  edit        validates a change and computes the next document
//!  store       the document in effect: commits changes, and follows the metadata log of a cluster
//!  file        `access.json` in the data directory
//!  document    users, rules, queues and streams with their version
//!  feeds       definitions of queues and streams
//!  settings    versions of the managed settings; `settings_progress` tells whether the newest is in effect
//!  sign_ins    people who are signed in through OpenID Connect
//!  stored_bans bans that operators and tenants have set
//!  superusers  rules for the superusers of an import
//!  tenants     tenants that have managed users
//! ```
//!
//! On a single broker, a change takes effect after it is in the file. In a cluster, it takes effect after it is in the
//! metadata log, and each node then updates its file.

pub mod deletions;
pub mod document;
pub mod edit;
pub mod error;
pub mod feeds;
pub mod file;
pub mod leftovers;
pub mod settings;
pub mod settings_progress;
pub mod sign_ins;
pub mod store;
pub mod stored_bans;
pub mod superusers;
pub mod tenants;
pub mod waiter;
