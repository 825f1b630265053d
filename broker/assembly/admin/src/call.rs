//! API requests that matched a route.

use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use dunlin_api::ApiRequest;
use dunlin_api::operation::{Contract, Operation};
use dunlin_api::parameter::Parameter;

use crate::context::Admin;
use crate::http::guard::Caller;
use crate::http::places::Place;

/// Maximum number of entries in a response if the request has no parameter `limit`.
const DEFAULT_LIMIT: usize = 100;

/// API request that matched a route and has valid parameters.
pub struct Call {
    pub admin: Rc<Admin>,
    pub caller: Caller,
    /// Operation of the route.
    pub contract: &'static Contract,
    /// Names and values of the path placeholders, followed by those of the query parameters.
    pub(super) arguments: Vec<(&'static str, String)>,
    pub(super) body: Bytes,
    /// Connection of a publish request that an API client has sent.
    pub(super) place: Option<Arc<Place>>,
}

impl Call {
    /// Returns the value of a path placeholder or query parameter, or `None` if it is missing.
    pub fn text(&self, name: &str) -> Option<&str> {
        let mut arguments = self.arguments.iter();
        let (_, value) = arguments.find(|(known, _)| *known == name)?;
        Some(value)
    }

    /// Returns all values of a repeatable query parameter.
    pub fn texts<'c>(&'c self, name: &'c str) -> impl Iterator<Item = &'c str> {
        let named = self
            .arguments
            .iter()
            .filter(move |(known, _)| *known == name);
        named.map(|(_, value)| value.as_str())
    }

    /// Returns the value of a numeric parameter, or `None` if it is missing.
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        let number = self.text(name)?.parse::<T>();
        debug_assert!(
            number.is_ok(),
            "requests with invalid parameters don't become a `Call`: {name}"
        );
        number.ok()
    }

    /// Returns the maximum number of entries in the response: the parameter `limit`, or its default.
    pub fn limit(&self) -> usize {
        self.number("limit").unwrap_or(DEFAULT_LIMIT)
    }

    /// Returns a request with the same query parameters. `operation` is the one that this call has matched.
    pub fn repeat<R>(&self, operation: Operation<(), R>) -> ApiRequest<(), R> {
        let mut request = operation.request();
        for Parameter { name, .. } in request.contract.parameters {
            request = request.with_each(name, self.texts(name));
        }
        request
    }

    /// Returns the value of a Boolean parameter, or `None` if it is missing.
    pub fn flag(&self, name: &str) -> Option<bool> {
        self.text(name).map(|value| value == "true")
    }
}
