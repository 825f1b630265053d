//! Interprets responses of the bulk API of Elasticsearch and OpenSearch, which have the status 200 even if documents
//! were refused.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::outcome::no_response;
use crate::batches::protocol::Outcome;

/// Maximum size in bytes of a response, which is enough for an error for each message of the largest batch.
pub(crate) const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// Maximum number of characters of an error in the log and in dead letters.
const MAX_ERROR_CHARS: usize = 300;

#[derive(Deserialize)]
struct Response {
    errors: bool,
    /// Result of each action in the order of the request, under the name of the action.
    items: Vec<BTreeMap<String, Item>>,
}

#[derive(Deserialize)]
struct Item {
    status: u16,
    error: Option<ItemError>,
}

#[derive(Deserialize)]
struct ItemError {
    r#type: String,
    reason: Option<String>,
}

/// Interprets the body of a successful response to a request with `count` documents.
pub(crate) fn interpret(body: &[u8], count: usize) -> Outcome {
    let response: Response = match serde_json::from_slice(body) {
        Ok(response) => response,
        Err(error) => return no_response(shorten(&format!("invalid bulk response: {error}"))),
    };
    let items: Vec<_> = response
        .items
        .into_iter()
        .flat_map(BTreeMap::into_values)
        .collect();
    if items.len() != count {
        let found = items.len();
        return no_response(format!(
            "invalid bulk response: {found} results for {count} documents"
        ));
    }
    if response.errors {
        Outcome::PerMessage(items.into_iter().map(outcome).collect())
    } else {
        Outcome::Delivered
    }
}

fn outcome(Item { status, error }: Item) -> Outcome {
    // A full disk or an operator has made the index read-only.
    let is_blocked = (error.as_ref()).is_some_and(|it| it.r#type == "cluster_block_exception");
    let details = match error {
        None if (200..300).contains(&status) => return Outcome::Delivered,
        None => String::new(),
        Some(ItemError { r#type, reason }) => format!(": {type}: {}", reason.unwrap_or_default()),
    };
    let error = shorten(&format!(
        "the server answered {status} for the document{details}"
    ));
    match status {
        408 | 429 | 500..=599 => Outcome::Retry { error, after: None },
        _ if is_blocked => Outcome::Retry { error, after: None },
        // Other statuses are permanent errors. This includes 409 (Conflict): a document with this ID exists, which a
        // retry doesn't change.
        _ => Outcome::Rejected {
            error,
            divisible: false,
        },
    }
}

fn shorten(text: &str) -> String {
    let characters = text.chars().filter(|character| !character.is_control());
    characters.take(MAX_ERROR_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_document_has_an_outcome() {
        let body = br#"{"took": 1, "errors": true, "items": [
            {"create": {"_index": "a", "status": 201}},
            {"create": {"status": 429, "error": {"type": "busy", "reason": null}}},
            {"index": {"status": 409, "error": {"type": "conflict", "reason": "a\nb"}}}]}"#;
        let expected = vec![
            Outcome::Delivered,
            no_response("the server answered 429 for the document: busy: ".into()),
            Outcome::Rejected {
                error: "the server answered 409 for the document: conflict: ab".into(),
                divisible: false,
            },
        ];
        assert_eq!(interpret(&body[..], 3), Outcome::PerMessage(expected));
    }

    #[test]
    fn documents_for_a_read_only_index_are_retried() {
        let body = br#"{"errors": true, "items": [{"create": {"status": 403, "error": {"type": "cluster_block_exception", "reason": "x"}}}]}"#;
        let error = "the server answered 403 for the document: cluster_block_exception: x";
        let expected = vec![no_response(error.into())];
        assert_eq!(interpret(&body[..], 1), Outcome::PerMessage(expected));
    }

    #[test]
    fn only_a_complete_response_confirms_documents() {
        let complete = r#"{"errors": false, "items": [{"create": {"status": 201}}]}"#;
        assert_eq!(interpret(complete.as_bytes(), 1), Outcome::Delivered);
        for (body, count) in [
            (complete, 2),
            (&complete[..30], 1),
            ("", 1),
            ("{}", 1),
            ("<html>", 1),
        ] {
            let outcome = interpret(body.as_bytes(), count);
            assert!(matches!(outcome, Outcome::Retry { .. }), "{body}");
        }
    }
}
