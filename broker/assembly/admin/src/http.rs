//! HTTP basics of the admin server, independent of the broker: responses, event streams, parameters and authentication.

pub mod body;
pub mod client_stream;
pub mod credentials;
pub mod guard;
pub mod query;
pub mod reply;
pub mod request_body;
pub mod stream;
