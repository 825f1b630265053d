//! Sort orders of the list of clients.
//!
//! Each client has a key, a text whose byte order is the requested order. The key of the last client on a page is the
//! cursor of the next page, so all nodes continue at the same place and their pages can be merged.

use dunlin_api::clients::SORT_FIELDS;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest, Sha256};

/// Fields that contain text. By default, they are sorted in ascending order, and the others in descending order.
const TEXT_FIELDS: [&str; 4] = ["client_id", "user", "node", "version"];

/// Number of leading bytes of a text that are used for sorting. Cursors must fit into a URL, but client IDs and user
/// names can have 65,535 bytes.
const MAX_COMPARED_BYTES: usize = 1024;

/// Sort order of a list of clients. Clients with the same value are sorted by client ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// One of [`SORT_FIELDS`].
    pub field: &'static str,
    is_descending: bool,
}

/// Value of a client in the sorted field. It is serialized like that field.
#[derive(Clone, Copy, Serialize)]
#[serde(untagged)]
pub enum SortValue<'v> {
    Text(Option<&'v str>),
    Count(Option<u64>),
    Rate(f64),
}

impl Order {
    /// Default order.
    pub const BY_CLIENT_ID: Order = Order {
        field: "client_id",
        is_descending: false,
    };

    /// Returns the order for the parameters `sort` and `order`.
    pub fn new(sort: Option<&str>, order: Option<&str>) -> Self {
        let field = SORT_FIELDS
            .iter()
            .copied()
            .find(|field| Some(*field) == sort);
        let field = field.unwrap_or(Self::BY_CLIENT_ID.field);
        Order {
            field,
            is_descending: order.map_or(!TEXT_FIELDS.contains(&field), |order| order == "desc"),
        }
    }

    /// Returns the value of the parameter `order`.
    pub fn direction(self) -> &'static str {
        if self.is_descending { "desc" } else { "asc" }
    }

    /// Returns the sort key of a client in a response. `value` is the client's value in the sorted field.
    pub fn key(self, value: &Value, client_id: &str) -> String {
        let value = if TEXT_FIELDS.contains(&self.field) {
            SortValue::Text(value.as_str())
        } else {
            SortValue::Rate(value.as_f64().unwrap_or_default())
        };
        let mut key = String::new();
        self.write_key(&mut key, value, client_id);
        key
    }

    /// Replaces the content of `key` with the sort key of a client.
    pub fn write_key(self, key: &mut String, value: SortValue<'_>, client_id: &str) {
        key.clear();
        if self != Self::BY_CLIENT_ID {
            let mask = if self.is_descending { 0xff } else { 0 };
            // The bits of non-negative floating-point numbers have the same order as the numbers.
            match value {
                SortValue::Text(text) => {
                    push_hex(
                        key,
                        compared_part(text.unwrap_or_default()).as_bytes(),
                        mask,
                    );
                }
                SortValue::Count(count) => {
                    push_hex(key, &(count.unwrap_or_default() as f64).to_be_bytes(), mask);
                }
                SortValue::Rate(rate) => push_hex(key, &rate.to_be_bytes(), mask),
            }
            // The terminator `.` sorts before all hexadecimal digits and `~` after them, so a text comes before longer
            // texts that start with it in ascending order, and after them in descending order.
            key.push(if self.is_descending { '~' } else { '.' });
        }
        key.push_str(compared_part(client_id));
        if client_id.len() > MAX_COMPARED_BYTES {
            push_hex(key, &Sha256::digest(client_id)[..16], 0);
        }
    }
}

/// Returns whether a client ID or cursor is shorter than the length at which client IDs are cut off in the sort keys of
/// the client list. If so, and the list is sorted by client ID, the text can be compared directly with client IDs,
/// without computing their sort keys.
pub fn is_below_truncation_limit(text: &str) -> bool {
    // A long client ID is cut at a character boundary, up to three bytes early.
    text.len() < MAX_COMPARED_BYTES - 3
}

fn compared_part(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_COMPARED_BYTES)]
}

/// Appends two hexadecimal digits for each byte, after inverting the bits in `mask`.
fn push_hex(key: &mut String, bytes: &[u8], mask: u8) {
    // `& 0x7f` lets the compiler omit the code for characters of several bytes.
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value & 15)] & 0x7f);
    for byte in bytes.iter().map(|byte| byte ^ mask) {
        key.push(digit(byte >> 4));
        key.push(digit(byte));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_have_the_order_of_their_values() {
        let numbers = json!([0, 0.1, 2, 9.9, 10, 1e9, 1_798_098_901_000_u64]);
        let texts = json!([null, " ", "a", "a/", "ab", "b", "~", "\u{e4}"]);
        for (field, values) in [("since_at", numbers), ("user", texts)] {
            for pair in values.as_array().expect("a list").windows(2) {
                let key = |order, value, id| Order::new(Some(field), Some(order)).key(value, id);
                assert!(key("asc", &pair[0], "z") < key("asc", &pair[1], "a"));
                assert!(key("desc", &pair[0], "a") > key("desc", &pair[1], "z"));
                assert!(key("desc", &pair[0], "a") < key("desc", &pair[0], "b"));
            }
        }
    }

    #[test]
    fn a_scan_and_a_merge_give_a_client_the_same_key() {
        for (field, value) in [
            ("user", SortValue::Text(Some("ada"))),
            ("user", SortValue::Text(None)),
            ("sent", SortValue::Count(Some(600))),
            ("sent", SortValue::Count(None)),
            ("sent_per_second", SortValue::Rate(0.1)),
        ] {
            let order = Order::new(Some(field), None);
            let mut key = String::from("earlier");
            order.write_key(&mut key, value, "a");
            assert_eq!(key, order.key(&json!(value), "a"), "{field}");
        }
        let key = Order::new(Some("sent"), None).key(&json!(1), "a");
        assert_eq!(key, "c00fffffffffffff~a");
    }

    #[test]
    fn the_default_key_is_the_client_id() {
        assert_eq!(Order::new(None, None).key(&json!("a/b"), "a/b"), "a/b");
    }

    #[test]
    fn long_client_ids_have_short_and_distinct_keys() {
        let key =
            |end: &str| Order::BY_CLIENT_ID.key(&Value::Null, &("\u{6c34}".repeat(8000) + end));
        assert!(key("a").len() < 1100);
        assert_ne!(key("a"), key("b"));
    }
}
