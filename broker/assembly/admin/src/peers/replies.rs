//! Replies of several nodes to the same API request, merged into one response.

use bytes::Bytes;
use dunlin_api::{Error, ErrorCode};
use http_body_util::BodyExt;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::http::reply::{self, Answer, Reply};

/// Reply of one node to an API request.
#[derive(Debug)]
pub struct NodeReply {
    pub node: String,
    pub status: StatusCode,
    pub value: Value,
}

/// Replies of all nodes to the same request, or of the only node that was asked.
#[derive(Debug)]
pub struct NodeReplies {
    /// Replies, starting with the one of this node if it was asked.
    pub replies: Vec<NodeReply>,
    /// Names of the nodes that didn't reply.
    pub missing: Vec<String>,
    /// Maximum number of entries on a page of the merged response.
    pub limit: usize,
}

impl NodeReply {
    /// Converts this node's own response, to merge it with the replies of other nodes. `node` is the name of this node.
    pub async fn from_reply(node: &str, reply: Reply) -> Self {
        let status = reply.status();
        let body = reply.into_body().collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        NodeReply {
            node: node.to_owned(),
            status,
            value: serde_json::from_slice(&body).unwrap_or_default(),
        }
    }

    /// Returns the body of a successful reply.
    pub fn parse<T: DeserializeOwned>(&self) -> Option<T> {
        T::deserialize(&self.value)
            .ok()
            .filter(|_| self.status.is_success())
    }

    /// Returns the error message of a reply.
    pub fn error(&self) -> Option<String> {
        Error::message_in(&self.value).map(Into::into)
    }

    /// Returns the code of a reply that is an error.
    pub fn code(&self) -> ErrorCode {
        ErrorCode::of_response(self.status.as_u16(), &self.value)
    }

    /// Converts the reply into a response of this node. An error without a code gets that of its status.
    pub fn reply(&self) -> Reply {
        if self.value.is_null() {
            return reply::new(self.status, "text/plain", Bytes::new());
        }
        let mut body = self.value.clone();
        if !self.status.is_success()
            && let Some(fields) = body.as_object_mut()
        {
            fields.entry("code").or_insert_with(|| json!(self.code()));
        }
        reply::with_json(self.status, &body)
    }
}

impl NodeReplies {
    /// Counts other nodes as missing if they refuse the caller.
    ///
    /// # Errors
    /// The first reply, if it refuses the caller.
    pub fn without_refusals(mut self) -> Answer<Self> {
        let is_refusal = |reply: &NodeReply| reply.status == StatusCode::FORBIDDEN;
        if let Some(own) = self.replies.first().filter(|own| is_refusal(own)) {
            return Err(own.reply());
        }
        let refusals = self.replies.extract_if(.., |reply| is_refusal(reply));
        self.missing.extend(refusals.map(|reply| reply.node));
        Ok(self)
    }

    /// Returns the sorted names of the nodes that haven't said whether they have an object, if there are any.
    pub fn unanswered(&self) -> Option<Vec<String>> {
        let replies = self.replies.iter();
        let failed =
            replies.filter(|it| !it.status.is_success() && it.status != StatusCode::NOT_FOUND);
        let mut nodes = self.missing.clone();
        nodes.extend(failed.map(|reply| reply.node.clone()));
        nodes.sort();
        (!nodes.is_empty()).then_some(nodes)
    }

    /// Like [`parts_or_missing`](Self::parts_or_missing), but needs the body of this node.
    ///
    /// # Errors
    /// An error response, if this node's own reply, which is the first in the list, is an error.
    pub fn bodies_and_missing_nodes<T: DeserializeOwned>(self) -> Answer<(Vec<T>, Vec<String>)> {
        if self
            .replies
            .first()
            .is_none_or(|own| own.status != StatusCode::OK)
        {
            let what = "this node failed to handle the request";
            return Err(reply::error(ErrorCode::NoAnswer, what));
        }
        Ok(self.parts_or_missing())
    }

    /// Returns the bodies of the successful replies, and the sorted names of all other nodes.
    pub fn parts_or_missing<T: DeserializeOwned>(mut self) -> (Vec<T>, Vec<String>) {
        let mut parts = Vec::new();
        for reply in self.replies {
            match reply.parse() {
                Some(part) => parts.push(part),
                None => self.missing.push(reply.node),
            }
        }
        self.missing.sort();
        (parts, self.missing)
    }

    /// Like [`bodies_and_missing_nodes`](Self::bodies_and_missing_nodes), but extracts a list from each body with
    /// `list`, and concatenates these lists.
    pub fn join<T: DeserializeOwned, E>(
        self,
        list: fn(T) -> Vec<E>,
    ) -> Answer<(Vec<E>, Vec<String>)> {
        let (parts, missing) = self.bodies_and_missing_nodes()?;
        Ok((parts.into_iter().flat_map(list).collect(), missing))
    }

    /// Returns the first successful reply. If no node was successful, returns an error, preferably other than 404.
    /// The status is only 404 if all nodes have replied, because a missing node may have the object.
    pub fn first_success(self) -> Reply {
        let is_success = |reply: &&NodeReply| reply.status.is_success();
        let is_found = |reply: &&NodeReply| reply.status != StatusCode::NOT_FOUND;
        let mut replies = self.replies.iter();
        let best = replies
            .clone()
            .find(is_success)
            .or_else(|| replies.clone().find(is_found));
        match (best, replies.next()) {
            (Some(best), _) => best.reply(),
            (None, Some(own)) if self.missing.is_empty() => own.reply(),
            _ => {
                let what = format!(
                    "not found on the nodes that responded; missing: {}",
                    self.missing.join(", ")
                );
                reply::error(ErrorCode::NoAnswer, &what)
            }
        }
    }
}

/// Sorts entries by key and keeps the first `limit`. Also returns the cursor of the next page: the last key of this
/// page, or `None` if no entries follow. Set `is_cut` if `entries` is incomplete, so that more entries follow in any
/// case.
///
/// Several nodes may have entries with the same key. Such entries stay on one page, which may then exceed `limit`.
pub fn sort_and_take_page<T>(
    mut entries: Vec<(String, T)>,
    limit: usize,
    is_cut: bool,
) -> (Vec<T>, Option<String>) {
    entries.sort_by(|(one, _), (other, _)| one.cmp(other));
    let mut end = limit.min(entries.len());
    while 0 < end && end < entries.len() && entries[end].0 == entries[end - 1].0 {
        end += 1;
    }
    let is_cut = is_cut || end < entries.len();
    entries.truncate(end);
    let next = entries
        .last()
        .filter(|_| is_cut)
        .map(|(key, _)| key.clone());
    (entries.into_iter().map(|(_, entry)| entry).collect(), next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_refuse_the_caller_are_missing() {
        let merged = |own, other| {
            let replies = [("own", own), ("old", other)].map(|(node, status)| NodeReply {
                node: node.into(),
                status,
                value: Value::Null,
            });
            let replies = NodeReplies {
                replies: replies.into(),
                missing: Vec::new(),
                limit: 1,
            };
            let checked = replies.without_refusals();
            checked
                .map(|all| (all.replies.len(), all.missing))
                .map_err(|reply| reply.status())
        };
        let refused = StatusCode::FORBIDDEN;
        assert_eq!(
            merged(StatusCode::OK, refused),
            Ok((1, vec!["old".to_owned()]))
        );
        assert_eq!(merged(refused, refused), Err(refused));
    }

    #[test]
    fn an_object_is_only_absent_if_all_nodes_say_so() {
        let status = |missing: Vec<String>| {
            let own = NodeReply {
                node: "own".into(),
                status: StatusCode::NOT_FOUND,
                value: json!({ "error": "?" }),
            };
            let replies = NodeReplies {
                replies: vec![own],
                missing,
                limit: 1,
            };
            replies.first_success().status()
        };
        assert_eq!(status(Vec::new()), StatusCode::NOT_FOUND);
        assert_eq!(status(vec!["down".into()]), StatusCode::BAD_GATEWAY);
    }

    #[tokio::test]
    async fn a_forwarded_error_keeps_its_code_or_gets_that_of_its_status() {
        for (value, expected) in [
            (json!({ "error": "?" }), "invalid_settings"),
            (
                json!({ "error": "?", "code": "check_unfinished" }),
                "check_unfinished",
            ),
            (
                json!({ "error": "?", "code": "of_a_later_release" }),
                "of_a_later_release",
            ),
        ] {
            let received = NodeReply {
                node: "other".into(),
                status: StatusCode::UNPROCESSABLE_ENTITY,
                value,
            };
            let sent = NodeReply::from_reply("own", received.reply()).await;
            assert_eq!(sent.status, received.status);
            assert_eq!(sent.value, json!({ "error": "?", "code": expected }));
        }
    }

    #[test]
    fn entries_with_the_same_key_stay_on_one_page() {
        let entries = || {
            ["a", "b", "b", "c"]
                .map(|key| (key.to_owned(), ()))
                .to_vec()
        };
        let (some, next) = sort_and_take_page(entries(), 2, false);
        assert_eq!((some.len(), next.as_deref()), (3, Some("b")));
        let (all, next) = sort_and_take_page(entries(), 4, false);
        assert_eq!((all.len(), next), (4, None));
    }
}
