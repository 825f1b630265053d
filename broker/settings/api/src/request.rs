//! Requests that clients build from the declaration of an operation.

use std::fmt::Display;
use std::marker::PhantomData;

use dunlin_text::percent::encode;
use serde::Serialize;
use serde_json::{Value, json};

use crate::operation::{Contract, Operation};

/// Request whose response is an `R`. It still lacks a body of the type `B`, so only an `ApiRequest<(), R>` can be sent.
pub struct ApiRequest<B, R> {
    pub contract: Contract,
    target: String,
    json: Option<Value>,
    types: PhantomData<fn(B) -> R>,
}

impl<B, R> Operation<B, R> {
    /// Begins a request.
    pub fn request(self) -> ApiRequest<B, R> {
        ApiRequest {
            contract: self.contract,
            target: self.contract.path.into(),
            json: None,
            types: PhantomData,
        }
    }

    /// Begins a request with this value for the first placeholder of the path.
    pub fn at(self, value: impl Display) -> ApiRequest<B, R> {
        self.request().at(value)
    }
}

impl<B, R> ApiRequest<B, R> {
    /// Sets the next placeholder of the path.
    #[must_use]
    pub fn at(mut self, value: impl Display) -> Self {
        // Encoded values contain no braces.
        let placeholder = self.target.find('{').zip(self.target.find('}'));
        let (start, end) = placeholder.expect("callers give one value for each placeholder");
        let value = encode(&value.to_string());
        self.target.replace_range(start..=end, &value);
        self
    }

    /// Adds a query parameter, which the operation must declare.
    #[must_use]
    pub fn with(self, name: &str, value: impl Display) -> Self {
        self.with_optional(name, Some(value))
    }

    /// Adds a query parameter if it has a value.
    #[must_use]
    pub fn with_optional(mut self, name: &str, value: Option<impl Display>) -> Self {
        let mut declared = self.contract.parameters.iter();
        debug_assert!(declared.any(|parameter| parameter.name == name), "{name}");
        if let Some(value) = value {
            let separator = if self.target.contains('?') { '&' } else { '?' };
            self.target += &format!("{separator}{name}={}", encode(&value.to_string()));
        }
        self
    }

    /// Adds a repeatable query parameter once for each value.
    #[must_use]
    pub fn with_each(self, name: &str, values: impl IntoIterator<Item = impl Display>) -> Self {
        let values = values.into_iter();
        values.fold(self, |request, value| request.with(name, value))
    }

    /// Adds query parameters, given as names and values.
    #[must_use]
    pub fn with_all<'n>(
        self,
        parameters: impl IntoIterator<Item = (&'n str, impl Display)>,
    ) -> Self {
        let parameters = parameters.into_iter();
        parameters.fold(self, |request, (name, value)| request.with(name, value))
    }

    /// Adds a Boolean query parameter if it is true.
    #[must_use]
    pub fn with_flag(self, name: &str, is_set: bool) -> Self {
        self.with_optional(name, is_set.then_some(true))
    }

    /// Completes the request with its body.
    pub fn body(self, body: &B) -> ApiRequest<(), R>
    where
        B: Serialize,
    {
        self.untyped_body(json!(body))
    }

    /// Completes the request with a body that a `B` cannot express, such as one without a required field.
    pub fn untyped_body(self, body: Value) -> ApiRequest<(), R> {
        ApiRequest {
            contract: self.contract,
            target: self.target,
            json: Some(body),
            types: PhantomData,
        }
    }
}

impl<R> ApiRequest<(), R> {
    /// Returns the path below `/api/v1/`, with the query.
    pub fn target(&self) -> &str {
        debug_assert!(!self.target.contains('{'), "{}", self.target);
        &self.target
    }

    /// Returns the body, if the operation has one.
    pub fn json(&self) -> Option<&Value> {
        self.json.as_ref()
    }

    /// Forgets the type of the response, so that the requests of different operations can be handled alike.
    pub fn untyped(self) -> ApiRequest<(), Value> {
        ApiRequest {
            contract: self.contract,
            target: self.target,
            json: self.json,
            types: PhantomData,
        }
    }
}

impl<B, R> From<Operation<B, R>> for ApiRequest<B, R> {
    fn from(operation: Operation<B, R>) -> Self {
        operation.request()
    }
}

// The derived implementation would require `B: Clone` and `R: Clone`.
impl<B, R> Clone for ApiRequest<B, R> {
    fn clone(&self) -> Self {
        ApiRequest {
            target: self.target.clone(),
            json: self.json.clone(),
            ..*self
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{bans, messages};

    #[test]
    fn placeholders_and_parameters_are_encoded() {
        let lift = bans::LIFT.at("{user}").at("a/b?");
        let lift = lift.with_flag("automatic", true);
        assert_eq!(lift.target(), "bans/%7Buser%7D/a%2Fb%3F?automatic=true");

        let list = messages::LIST_RETAINED.request();
        let list = list.with_optional("limit", None::<usize>);
        assert_eq!(list.target(), "retained");
        let list = list.with("filter", "a/#").with("after", "x");
        assert_eq!(list.target(), "retained?filter=a%2F%23&after=x");
    }
}
