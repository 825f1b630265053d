//! HTTP basics of the admin server: limits of connections, responses, event streams, parameters and authentication.

pub mod body;
pub mod budget;
pub mod client_stream;
pub mod credentials;
pub mod guard;
pub mod places;
pub mod query;
pub mod reply;
pub mod request_body;
pub mod stream;
