//! Routes: operations of `dunlin-api`, bound to handlers that take and return the declared types.

use std::pin::Pin;

use dunlin_api::operation::{AnsweredBy, Contract, Describe, Events, File, Operation};
use dunlin_api::{ErrorCode, scopes};
use dunlin_config::AdminRole;
use dunlin_text::percent;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::http::guard::{self, Caller};
use crate::http::reply::{self, Answer, Reply};
use crate::http::request_body::{BodyLimits, parse_json};
use crate::http::stream::{self, Download, Stream};
use crate::peers::replies::NodeReplies;
use crate::tenant_scope;

/// Function that handles the requests of a route, and whose result is the type of the route's response.
pub trait Handler<T>: AsyncFn(&Call) -> Answer<T> + Copy + Send + Sync + 'static {}

impl<T, H: AsyncFn(&Call) -> Answer<T> + Copy + Send + Sync + 'static> Handler<T> for H {}

type BoxedHandler = Box<dyn Fn(Call) -> Pin<Box<dyn Future<Output = Reply>>> + Send + Sync>;
type BoxedMerge = Box<dyn Fn(NodeReplies) -> Answer<Reply> + Send + Sync>;

/// Successful response of a route.
pub trait Response: 'static {
    /// Type with which operations declare this response.
    type Declared;
    /// Media type and schema of the body; `None` if there is no body.
    const CONTENT: Option<(&str, Describe)>;

    fn into_reply(self) -> Reply;
}

/// Response without a body (204).
pub struct NoContent;

/// Operation with its handler.
pub struct Route {
    pub contract: Contract,
    /// Schema of the request body, if the route takes one.
    pub body: Option<Describe>,
    pub body_limits: BodyLimits,
    /// [`Response::CONTENT`] of the response that API clients get.
    pub content: Option<(&'static str, Describe)>,
    pub handler: BoxedHandler,
    /// Function that merges the replies of all nodes; `None` if one node handles the request alone.
    pub merge: Option<BoxedMerge>,
    /// Check that a request must pass before any node handles it.
    pub check: fn(&Call) -> Answer<()>,
}

/// Binds an operation without a request body.
pub fn plain<T: Response>(
    operation: Operation<(), T::Declared>,
    handler: impl Handler<T>,
) -> Route {
    Route::new(operation.contract, handler, None)
}

/// Binds an operation to a handler that gets the parsed body.
pub fn json<B: DeserializeOwned + JsonSchema, T: Response>(
    operation: Operation<B, T::Declared>,
    handler: impl AsyncFn(&Call, B) -> Answer<T> + Copy + Send + Sync + 'static,
) -> Route {
    let parse_first = async move |call: &Call| handler(call, parse_json(&call.body)?).await;
    unparsed::<B, T>(operation, parse_first)
}

/// Binds an operation to a handler that parses the body itself.
pub fn unparsed<B: JsonSchema, T: Response>(
    operation: Operation<B, T::Declared>,
    handler: impl Handler<T>,
) -> Route {
    Route {
        body: Some(B::json_schema),
        ..Route::new(operation.contract, handler, None)
    }
}

/// Binds an operation that all nodes answer. `handler` returns the part of one node, and `merge` combines the parts.
pub fn merged<Part: Response, T: Response>(
    operation: Operation<(), T::Declared>,
    handler: impl Handler<Part>,
    merge: fn(NodeReplies) -> Answer<T>,
) -> Route {
    let merge = move |replies| merge(replies).map(T::into_reply);
    Route {
        content: T::CONTENT,
        ..Route::new(operation.contract, handler, Some(Box::new(merge)))
    }
}

/// Binds an operation that all nodes answer, but only one can fulfil, such as the node that has a session.
pub fn first_success<T: Response>(
    operation: Operation<(), T::Declared>,
    handler: impl Handler<T>,
) -> Route {
    let merge = |replies: NodeReplies| Ok(replies.first_success());
    Route::new(operation.contract, handler, Some(Box::new(merge)))
}

impl Route {
    fn new<T: Response>(
        contract: Contract,
        handler: impl Handler<T>,
        merge: Option<BoxedMerge>,
    ) -> Self {
        let needs_merge = contract.answered_by != AnsweredBy::OneNode;
        debug_assert_eq!(merge.is_some(), needs_merge, "{}", contract.path);
        Route {
            contract,
            body: None,
            body_limits: BodyLimits::SMALL,
            content: T::CONTENT,
            handler: Box::new(move |call| Box::pin(async move { to_reply(handler(&call).await) })),
            merge,
            check: |_| Ok(()),
        }
    }

    /// Sets a check that a request must pass before any node handles it.
    #[must_use]
    pub fn checked_by(self, check: fn(&Call) -> Answer<()>) -> Self {
        Route { check, ..self }
    }

    /// Sets other limits for the request body than [`BodyLimits::SMALL`].
    #[must_use]
    pub fn limits(self, body_limits: BodyLimits) -> Self {
        Route {
            body_limits,
            ..self
        }
    }

    /// Returns the minimum role of the caller's token.
    pub fn role(&self) -> AdminRole {
        guard::admin_role(self.contract.role)
    }

    /// Checks whether the caller's role and tenant allow this route.
    pub fn check_role(&self, caller: &Caller) -> Answer<()> {
        tenant_scope::check_route(caller, self.contract.is_open_to_tenants)?;
        if caller.role.includes(self.role()) {
            return Ok(());
        }
        let role = caller.role.as_str();
        let mut roles = scopes::roles_for(&self.contract);
        if roles.contains(&role) {
            return Ok(());
        }
        roles.insert(0, self.role().as_str());
        let needed = roles.join(" or ");
        let what = format!(
            "this request needs a token with the role {needed}, but this one has the role {role}"
        );
        Err(reply::error(ErrorCode::Forbidden, &what))
    }

    /// Matches a request path against the route. Returns the names and values of the placeholders, or `None` if the
    /// path doesn't match.
    pub fn match_path(&self, path: &str) -> Option<Vec<(&'static str, String)>> {
        let mut arguments = Vec::new();
        let mut rest = Some(path);
        let mut segments = self.contract.path.split('/').peekable();
        while let Some(segment) = segments.next() {
            let left = rest?;
            let placeholder = segment
                .strip_prefix('{')
                .and_then(|name| name.strip_suffix('}'));
            let (value, remaining) = match left.split_once('/') {
                Some((value, remaining)) if placeholder.is_none() || segments.peek().is_some() => {
                    (value, Some(remaining))
                }
                _ => (left, None),
            };
            rest = remaining;
            match placeholder {
                Some(name) if !value.is_empty() => arguments.push((name, percent::decode(value)?)),
                None if value == segment => {}
                _ => return None,
            }
        }
        rest.is_none().then_some(arguments)
    }
}

impl<T: Serialize + JsonSchema + 'static> Response for T {
    type Declared = T;
    const CONTENT: Option<(&str, Describe)> =
        Some(("application/json", SchemaGenerator::subschema_for::<T>));

    fn into_reply(self) -> Reply {
        reply::json(&self)
    }
}

impl<E: JsonSchema + 'static> Response for Stream<E> {
    type Declared = Events<E>;
    const CONTENT: Option<(&str, Describe)> =
        Some((stream::MEDIA_TYPE, SchemaGenerator::subschema_for::<E>));

    fn into_reply(self) -> Reply {
        self.0
    }
}

impl<T: JsonSchema + 'static> Response for stream::Json<T> {
    type Declared = T;
    const CONTENT: Option<(&str, Describe)> =
        Some(("application/json", SchemaGenerator::subschema_for::<T>));

    fn into_reply(self) -> Reply {
        self.0
    }
}

impl Response for Download {
    type Declared = File;
    const CONTENT: Option<(&str, Describe)> =
        Some((stream::DOWNLOAD_MEDIA_TYPE, |_| Schema::default()));

    fn into_reply(self) -> Reply {
        self.0
    }
}

impl Response for NoContent {
    type Declared = ();
    const CONTENT: Option<(&str, Describe)> = None;

    fn into_reply(self) -> Reply {
        reply::no_content()
    }
}

fn to_reply(answer: Answer<impl Response>) -> Reply {
    answer.map_or_else(|other| other, Response::into_reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(pattern: &'static str, path: &str) -> Option<Vec<(&'static str, String)>> {
        plain(Operation::get("", pattern, ""), async |_: &Call| {
            Ok(NoContent)
        })
        .match_path(path)
    }

    #[test]
    fn a_placeholder_matches_a_segment_and_the_last_one_the_rest() {
        let found = |name, value: &str| Some(vec![(name, value.to_owned())]);
        assert_eq!(arguments("clients", "clients"), Some(vec![]));
        assert_eq!(arguments("clients", "clients/"), None);
        assert_eq!(arguments("clients", "client"), None);
        assert_eq!(
            arguments("clients/{id}", "clients/a%2Fb/c"),
            found("id", "a/b/c")
        );
        assert_eq!(arguments("clients/{id}", "clients//a"), found("id", "/a"));
        assert_eq!(arguments("clients/{id}", "clients/"), None);
        assert_eq!(arguments("clients/{id}", "clients"), None);
        assert_eq!(arguments("clients/{id}", "clients/%ff"), None);
        assert_eq!(
            arguments("nodes/{node}/drain", "nodes/a%2Fb/drain"),
            found("node", "a/b")
        );
        assert_eq!(arguments("nodes/{node}/drain", "nodes/a/b/drain"), None);
        assert_eq!(arguments("nodes/{node}/drain", "nodes/a"), None);
    }
}
