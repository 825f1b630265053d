//! Routes of the API. The same tables route and validate requests and generate `openapi.json`.

use std::pin::Pin;

use dunlin_config::AdminRole;
use dunlin_text::percent;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::http::parameter::Parameter;
use crate::http::reply::{self, Answer, Reply};
use crate::http::request_body::BodyLimits;
use crate::http::stream::{self, Download, Stream};
use crate::peers::replies::NodeReplies;

/// Function that handles the requests of a route, and whose result is the type of the route's response.
pub trait Handler<T>: AsyncFn(&Call) -> Answer<T> + Copy + Send + Sync + 'static {}

impl<T, H: AsyncFn(&Call) -> Answer<T> + Copy + Send + Sync + 'static> Handler<T> for H {}

type BoxedHandler = Box<dyn Fn(Call) -> Pin<Box<dyn Future<Output = Reply>>> + Send + Sync>;
type Describe = fn(&mut SchemaGenerator) -> Schema;

/// Successful response of a route.
pub trait Response: 'static {
    /// Media type and schema of the body; `None` if there is no body.
    const CONTENT: Option<(&str, Describe)>;

    fn into_reply(self) -> Reply;
}

/// Response without a body (204).
pub struct NoContent;

/// API route: method, path, parameters, required role and handler.
pub struct Route {
    /// HTTP method: `GET`, `POST`, `PUT`, `PATCH` or `DELETE`. `GET` routes also handle HEAD requests.
    pub method: &'static str,
    /// Path below `/api/v1/`, such as `clients/{id}`. A placeholder matches one path segment. A placeholder at the end
    /// matches the rest of the path, including slashes.
    pub path: &'static str,
    /// One-line description of the route for `openapi.json`.
    pub about: &'static str,
    /// Minimum role of the caller's token.
    pub role: AdminRole,
    /// Query parameters that the route accepts.
    pub parameters: Vec<Parameter>,
    /// Schema of the request body, if the route takes one.
    pub body: Option<Describe>,
    pub body_limits: BodyLimits,
    /// [`Response::CONTENT`] of the response that API clients get.
    pub content: Option<(&'static str, Describe)>,
    /// Schema of one line, if the route can also respond with JSON Lines.
    pub line: Option<Describe>,
    /// Schema of the response that asks for a confirmation (status 428), if it contains more than an error message.
    pub question: Option<Describe>,
    /// Whether an error response can have the fields of the successful one, in addition to `error`.
    pub has_error_details: bool,
    pub handler: BoxedHandler,
    /// Function that merges the replies of all nodes; `None` if one node handles the request alone.
    pub merge: Option<Box<dyn Fn(NodeReplies) -> Reply + Send + Sync>>,
    /// Whether a failover instance has all that its failed node would contribute to the merged response.
    pub is_about_stores: bool,
    /// Whether the audit log includes the `topic` in the request body.
    pub logs_topic: bool,
    /// Whether a GET route hands out messages or credentials, so that the audit trail records its requests.
    pub is_export: bool,
    /// Whether callers that are limited to a tenant may use the route.
    pub is_open_to_tenants: bool,
}

impl Route {
    /// Creates a GET route for all roles that may read.
    pub fn get<T: Response>(
        path: &'static str,
        about: &'static str,
        handler: impl Handler<T>,
    ) -> Self {
        Route {
            method: "GET",
            path,
            about,
            role: AdminRole::Read,
            parameters: Vec::new(),
            body: None,
            body_limits: BodyLimits::SMALL,
            content: T::CONTENT,
            line: None,
            question: None,
            has_error_details: false,
            handler: Box::new(move |call| Box::pin(async move { to_reply(handler(&call).await) })),
            merge: None,
            is_about_stores: false,
            logs_topic: false,
            is_export: false,
            is_open_to_tenants: false,
        }
    }

    /// Creates a POST route for operators. Requests are written to the audit log.
    pub fn post<T: Response>(
        path: &'static str,
        about: &'static str,
        handler: impl Handler<T>,
    ) -> Self {
        Route {
            method: "POST",
            role: AdminRole::Operate,
            ..Route::get(path, about, handler)
        }
    }

    /// Creates a [POST route](Self::post) whose handler also gets the JSON body of the request.
    pub fn post_json<B: DeserializeOwned + JsonSchema, T: Response>(
        path: &'static str,
        about: &'static str,
        handler: impl AsyncFn(&Call, B) -> Answer<T> + Copy + Send + Sync + 'static,
    ) -> Self {
        let parse_first = async move |call: &Call| match serde_json::from_slice(&call.body) {
            Ok(body) => handler(call, body).await,
            Err(error) => Err(reply::bad_request(&error.to_string())),
        };
        Route {
            body: Some(B::json_schema),
            ..Route::post(path, about, parse_first)
        }
    }

    /// Creates a PUT route for operators, whose handler parses a body of the form `B`. Requests are written to the audit log.
    pub fn put<B: JsonSchema, T: Response>(
        path: &'static str,
        about: &'static str,
        handler: impl Handler<T>,
    ) -> Self {
        Route {
            method: "PUT",
            body: Some(B::json_schema),
            ..Route::post(path, about, handler)
        }
    }

    /// Creates a PATCH route, which is otherwise like a [PUT route](Self::put).
    pub fn patch<B: JsonSchema, T: Response>(
        path: &'static str,
        about: &'static str,
        handler: impl Handler<T>,
    ) -> Self {
        Route {
            method: "PATCH",
            ..Route::put::<B, T>(path, about, handler)
        }
    }

    /// Creates a DELETE route for operators. Requests are written to the audit log.
    pub fn delete<T: Response>(
        path: &'static str,
        about: &'static str,
        handler: impl Handler<T>,
    ) -> Self {
        Route {
            method: "DELETE",
            ..Route::post(path, about, handler)
        }
    }

    /// Sets the minimum role of the caller's token.
    #[must_use]
    pub fn with_role(self, role: AdminRole) -> Self {
        Route { role, ..self }
    }

    /// Sets the query parameters that the route accepts. Others are ignored.
    #[must_use]
    pub fn with_parameters(self, parameters: &[Parameter]) -> Self {
        let parameters = parameters.to_vec();
        Route { parameters, ..self }
    }

    /// Sets other limits for the request body than [`BodyLimits::SMALL`].
    #[must_use]
    pub fn with_body_limits(self, body_limits: BodyLimits) -> Self {
        Route {
            body_limits,
            ..self
        }
    }

    /// Documents that the route can also respond with JSON Lines, each of the form `L`.
    #[must_use]
    pub fn with_json_lines_response<L: JsonSchema>(self) -> Self {
        Route {
            line: Some(SchemaGenerator::subschema_for::<L>),
            ..self
        }
    }

    /// Documents that the route can ask for a confirmation, with status 428 and a body of the form `Q`.
    #[must_use]
    pub fn with_confirmation_response<Q: JsonSchema>(self) -> Self {
        Route {
            question: Some(SchemaGenerator::subschema_for::<Q>),
            ..self
        }
    }

    /// Documents that an error response can have the fields of the successful one, in addition to `error`.
    #[must_use]
    pub fn with_error_details(self) -> Self {
        Route {
            has_error_details: true,
            ..self
        }
    }

    /// Includes the `topic` of the request body in the audit log.
    #[must_use]
    pub fn logs_topic(self) -> Self {
        Route {
            logs_topic: true,
            ..self
        }
    }

    /// Records the requests of a GET route in the audit trail.
    #[must_use]
    pub fn audited_as_export(self) -> Self {
        Route {
            is_export: true,
            ..self
        }
    }

    /// Admits callers that are limited to a tenant. The handler must keep them from the data of others.
    #[must_use]
    pub fn open_to_tenants(self) -> Self {
        Route {
            is_open_to_tenants: true,
            ..self
        }
    }

    /// Makes all nodes of the cluster handle requests that match the route. `merge` combines their replies.
    #[must_use]
    pub fn on_all_nodes<T: Response>(self, merge: fn(NodeReplies) -> Answer<T>) -> Self {
        Route {
            content: T::CONTENT,
            merge: Some(Box::new(move |replies: NodeReplies| {
                to_reply(replies.without_refusals().and_then(merge))
            })),
            ..self
        }
    }

    /// Sends requests that match the route to all nodes of the cluster, and responds with the first successful reply.
    /// This suits requests that only one node can fulfil, such as the node that has a session.
    #[must_use]
    pub fn on_all_nodes_with_first_success(self) -> Self {
        Route {
            merge: Some(Box::new(|replies: NodeReplies| {
                let checked = replies.without_refusals();
                checked.map_or_else(|refusal| refusal, NodeReplies::first_success)
            })),
            ..self
        }
    }

    /// Marks a route for all nodes as one about the contents of session stores, such as sessions and queues. A node then
    /// isn't reported as missing if its failover instance answers.
    #[must_use]
    pub fn about_stores(self) -> Self {
        Route {
            is_about_stores: true,
            ..self
        }
    }

    /// Returns the names of the path placeholders, such as `id` for `clients/{id}`.
    pub fn placeholders(&self) -> impl Iterator<Item = &'static str> {
        self.path.split(['{', '}']).skip(1).step_by(2)
    }

    /// Matches a request path against the route. Returns the names and values of the placeholders, or `None` if the
    /// path doesn't match.
    pub fn match_path(&self, path: &str) -> Option<Vec<(&'static str, String)>> {
        let mut arguments = Vec::new();
        let mut rest = Some(path);
        let mut segments = self.path.split('/').peekable();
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
    const CONTENT: Option<(&str, Describe)> =
        Some(("application/json", SchemaGenerator::subschema_for::<T>));

    fn into_reply(self) -> Reply {
        reply::json(&self)
    }
}

impl<E: JsonSchema + 'static> Response for Stream<E> {
    const CONTENT: Option<(&str, Describe)> =
        Some((stream::MEDIA_TYPE, SchemaGenerator::subschema_for::<E>));

    fn into_reply(self) -> Reply {
        self.0
    }
}

impl<T: JsonSchema + 'static> Response for stream::Json<T> {
    const CONTENT: Option<(&str, Describe)> =
        Some(("application/json", SchemaGenerator::subschema_for::<T>));

    fn into_reply(self) -> Reply {
        self.0
    }
}

impl Response for Download {
    const CONTENT: Option<(&str, Describe)> =
        Some((stream::DOWNLOAD_MEDIA_TYPE, |_| Schema::default()));

    fn into_reply(self) -> Reply {
        self.0
    }
}

impl Response for NoContent {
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
        Route::get(pattern, "", async |_: &Call| Ok(NoContent)).match_path(path)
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
