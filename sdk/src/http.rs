//! HTTP requests to the origins in the plugin's grants.
//!
//! Needs [`Import::Http`](crate::Import::Http). Works only in [`Auth`](crate::Auth) and
//! [`Connector`](crate::Connector) plugins, because the other kinds must answer immediately.

use crate::host;

pub use crate::calls::{Error, Request, Response};

impl Request {
    /// Sends the request and waits for the response.
    ///
    /// # Errors
    /// If there is no response. Responses with error status codes are not errors.
    pub fn send(&self) -> Result<Response, Error> {
        host::send(self)
    }
}
