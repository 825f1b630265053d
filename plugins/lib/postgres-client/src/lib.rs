//! PostgreSQL client (protocol version 3.0) for the plugins `postgres` and `auth-postgres`, on the TCP connections of
//! the SDK. It doesn't choose among servers or retry.
//!
//! Start reading at [`login`], which opens a [`session`]. A session exchanges the messages of [`wire`].
#![forbid(unsafe_code)]

pub mod error;
pub mod login;
pub mod session;
pub mod wire;
