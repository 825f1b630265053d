//! Starts, reloads and stops a Dunlin broker.
//!
//! [`EmbeddedBroker`] runs a broker inside your test or program:
//!
//! ```
//! use std::net::TcpStream;
//!
//! let broker = dunlin_runtime::EmbeddedBroker::start("workers = 1")?;
//! // Any MQTT client can connect to this address.
//! let connection = TcpStream::connect(broker.address())?;
//! drop(connection);
//! broker.stop();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`run`] is `dunlin serve`: it also takes over the signals and the log of the process, and runs nodes of a cluster.
//!
//! ```text
//!  serve  embedded                  the two ways to run a broker
//!  main_loop                        waits for signals, changed files and requests of the API
//!  start  reload  shutdown          the steps of a broker's life
//!  housekeeping                     periodic tasks: expiry, memory, disk space and `$SYS` topics
//!  broker                           the parts of a running broker
//!  admin_address  fallback  file_watch  parent  error
//! ```
//!
//! The parts themselves are in other crates, such as `dunlin-listeners`, `dunlin-data-dir` and `dunlin-admin`.
//! Start reading at `start`.

mod admin_address;
mod broker;
mod embedded;
mod error;
mod fallback;
mod file_watch;
mod housekeeping;
mod main_loop;
mod parent;
mod reload;
mod serve;
mod shutdown;
mod start;

pub use embedded::EmbeddedBroker;
pub use error::Error;
pub use serve::run;

#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/embedding.md")]
struct EmbeddingGuideDoctests;
