//! Command line MQTT clients `dunlin pub` and `dunlin sub`, which work with any broker.
//!
//! Options, output and exit codes are mostly compatible with `mosquitto_pub` and `mosquitto_sub`. The main differences
//! are that a refused message causes an error, that the default protocol version is the latest one that the broker
//! supports, and that the password can be read from a file or environment variable. The crate contains no MQTT session
//! logic, which `dunlin-session` provides.
//!
//! ```text
//!  ConnectOptions ──new──▶ Broker ──connect──▶ Connection ◀── Publish::run, Subscribe::run
//!                           (url)              (dunlin-session's client on a BufferedStream)
//! ```
//!
//! Start reading at [`Publish`] and [`Subscribe`], then `connection.rs`.
#![forbid(unsafe_code)]

mod broker;
mod connection;
mod failure;
mod format;
mod options;
mod property;
mod publish;
mod replay;
mod source;
mod subscribe;
mod url;

pub use failure::Failure;
pub use options::ConnectOptions;
pub use publish::Publish;
pub use replay::StreamSearch;
pub use subscribe::Subscribe;
