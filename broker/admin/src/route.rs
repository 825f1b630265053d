//! Routes of the API. The same tables route and validate requests and generate `openapi.json`.

use std::future::Future;
use std::pin::Pin;

use dunlin_config::AdminRole;
use dunlin_text::percent;

use crate::call::Call;
use crate::http::parameter::Parameter;
use crate::http::reply::Reply;
use crate::peers::replies::NodeReplies;

/// Handles a request that matched a route.
pub type Handler = fn(Call) -> Pin<Box<dyn Future<Output = Reply>>>;

/// Merges the replies of all nodes into one response.
pub type Merge = fn(NodeReplies) -> Reply;

/// API route: method, path, parameters, required role and handler.
#[derive(Clone, Copy)]
pub struct Route {
    /// HTTP method: `GET`, `POST` or `DELETE`. `GET` routes also handle HEAD requests.
    pub method: &'static str,
    /// Path below `/api/v1/`, such as `clients/{id}`. A placeholder matches one path segment. A placeholder at the end
    /// matches the rest of the path, including slashes.
    pub path: &'static str,
    /// One-line description of the route for `openapi.json`.
    pub about: &'static str,
    /// Minimum role of the caller's token.
    pub role: AdminRole,
    /// Query parameters that the route accepts.
    pub parameters: &'static [Parameter],
    pub handler: Handler,
    /// Function that merges the replies of all nodes; `None` if one node handles the request alone.
    pub merge: Option<Merge>,
    /// Whether the audit log includes the `topic` in the request body.
    pub logs_topic: bool,
}

impl Route {
    /// Creates a GET route for all roles that may read.
    pub const fn get(path: &'static str, about: &'static str, handler: Handler) -> Self {
        Route {
            method: "GET",
            path,
            about,
            role: AdminRole::Read,
            parameters: &[],
            handler,
            merge: None,
            logs_topic: false,
        }
    }

    /// Creates a POST route for operators. Requests are written to the audit log.
    pub const fn post(path: &'static str, about: &'static str, handler: Handler) -> Self {
        Route {
            method: "POST",
            role: AdminRole::Operate,
            ..Route::get(path, about, handler)
        }
    }

    /// Creates a DELETE route for operators. Requests are written to the audit log.
    pub const fn delete(path: &'static str, about: &'static str, handler: Handler) -> Self {
        Route {
            method: "DELETE",
            ..Route::post(path, about, handler)
        }
    }

    /// Sets the minimum role of the caller's token.
    #[must_use]
    pub const fn with_role(self, role: AdminRole) -> Self {
        Route { role, ..self }
    }

    /// Sets the query parameters that the route accepts. Others are ignored.
    #[must_use]
    pub const fn with_parameters(self, parameters: &'static [Parameter]) -> Self {
        Route { parameters, ..self }
    }

    /// Includes the `topic` of the request body in the audit log.
    #[must_use]
    pub const fn logs_topic(self) -> Self {
        Route {
            logs_topic: true,
            ..self
        }
    }

    /// Makes all nodes of the cluster handle requests that match the route. `merge` combines their replies.
    #[must_use]
    pub const fn on_all_nodes(self, merge: Merge) -> Self {
        Route {
            merge: Some(merge),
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

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(pattern: &'static str, path: &str) -> Option<Vec<(&'static str, String)>> {
        Route::get(pattern, "", |_| unreachable!()).match_path(path)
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
