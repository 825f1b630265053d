//! Client side of a connection, for bridges, tools and tests.
//!
//! ```text
//!  Options ──connect──▶ Connecting ──CONNACK──▶ Client ──disconnect──▶ SessionState
//!                         ▲      │ AUTH                   into_state
//!                         └──────┘ respond
//! ```
//!
//! The caller owns the socket and the clock. It passes decoded packets to [`Connecting::receive`] and then to
//! [`Client::receive`], sends the bytes appended to `out`, and calls [`Client::handle_keep_alive_timer`] at
//! [`Client::deadline`]. To resume a session on a new connection, pass its [`SessionState`] to [`Options::connect`].

mod connecting;
mod event;
mod options;
mod relay;
mod requests;
mod session;
mod subscribe;

pub use connecting::{ConnectResponse, Connected, Connecting};
pub use event::{Event, SendError};
pub use options::{Options, Will};
pub use requests::MAXIMUM_REQUESTS;
pub use session::Client;
