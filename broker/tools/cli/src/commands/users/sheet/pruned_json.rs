//! Parses a JSON file of users with bounded memory. A complete tree could take a hundred times the size of the file.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::rows::too_many_rows;
use crate::error::{Result, format_err};

/// Maximum number of different fields in a file. Each row has a cell for each of them.
pub const MAX_FIELDS: usize = 64;

/// Parses JSON values that follow each other, and keeps only what an import can use. Arrays and objects in the fields of a
/// user lose their content, and a user with too many fields keeps only one too many. All values in arrays of users, and
/// those at the top except the last, are [packed](pack).
///
/// # Errors
/// The text is not JSON, or has too many users.
pub fn parse(text: &str, max_users: usize) -> Result<Vec<Value>> {
    // One entry may be the array or object around the users.
    let max_entries = max_users + 1;
    let entries = Cell::new(0);
    let pruner = Pruner {
        place: Place::File,
        entries: &entries,
        max_entries,
    };
    parse_values(text, pruner).map_err(|error| {
        if entries.get() > max_entries {
            return too_many_rows();
        }
        format_err!("is not valid JSON: {error}; correct it, and remove any comments")
    })
}

/// Replaces an object by its JSON text, which takes a fraction of its memory, and any other value by null.
pub fn pack(value: &mut Value) {
    if value.is_object() {
        let mut text = value.to_string();
        text.shrink_to_fit();
        *value = Value::String(text);
    } else {
        *value = Value::Null;
    }
}

fn parse_values(text: &str, pruner: Pruner<'_>) -> serde_json::Result<Vec<Value>> {
    let mut parser = serde_json::Deserializer::from_str(text);
    // Only a stream can tell cheaply whether another value follows, but it takes no seed.
    let ahead = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let mut values = Vec::<Value>::new();
    for checked in ahead {
        pruner.count_entry::<serde_json::Error>()?;
        if let Some(previous) = values.last_mut() {
            pack(previous);
        }
        // The errors of this parser are more precise.
        values.push(pruner.deserialize(&mut parser)?);
        checked?;
    }
    Ok(values)
}

/// Place of a value in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// A user, an array of users, or an object with such an array in `users`.
    File,
    /// The field `users` of an object at the top.
    Users,
    User,
    Field,
}

#[derive(Clone, Copy)]
struct Pruner<'r> {
    place: Place,
    /// Number of entries so far, in all lists of the file together.
    entries: &'r Cell<usize>,
    max_entries: usize,
}

impl Pruner<'_> {
    fn at(self, place: Place) -> Self {
        Pruner { place, ..self }
    }

    fn count_entry<E: Error>(self) -> Result<(), E> {
        self.entries.set(self.entries.get() + 1);
        if self.entries.get() > self.max_entries {
            return Err(E::custom("too many entries"));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Pruner<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Pruner<'_> {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("any value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Value, A::Error> {
        let mut users = Vec::new();
        if matches!(self.place, Place::File | Place::Users) {
            while let Some(mut user) = array.next_element_seed(self.at(Place::User))? {
                self.count_entry::<A::Error>()?;
                pack(&mut user);
                users.push(user);
            }
        } else {
            IgnoredAny.visit_seq(array)?;
        }
        Ok(users.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(name) = object.next_key::<String>()? {
            if self.place == Place::File && name == "users" {
                fields.insert(name, object.next_value_seed(self.at(Place::Users))?);
            } else if matches!(self.place, Place::File | Place::User) && fields.len() <= MAX_FIELDS
            {
                fields.insert(name, object.next_value_seed(self.at(Place::Field))?);
            } else {
                object.next_value::<IgnoredAny>()?;
            }
        }
        Ok(fields.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(flag.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_an_import_can_use_is_kept() {
        let text = r#"{"users": [{"list": [1], "n": -1, "table": {"a": 1}}, "x"]}"#;
        let users = json!({ "users": [r#"{"list":[],"n":-1,"table":{}}"#, null] });
        assert_eq!(parse(text, 9).unwrap(), [users]);
        assert_eq!(parse("{} [[1]]", 9).unwrap(), [json!("{}"), json!([null])]);

        let wide: Value = (0..1000).map(|number| (number.to_string(), 0)).collect();
        let wide = parse(&wide.to_string(), 9).unwrap();
        assert_eq!(wide[0].as_object().map(Map::len), Some(MAX_FIELDS + 1));
    }

    #[test]
    fn parsing_stops_at_the_limit_of_users() {
        for start in ["{}\n{}\n{}\n{}\n", "[{},{},{},"] {
            assert_eq!(
                parse(&format!("{start} not reached"), 2),
                Err(too_many_rows())
            );
        }
        assert!(parse(r#"{"users": [{},{}]}"#, 2).is_ok());
    }
}
