//! Parses a JSON file of users with bounded memory. A complete tree could take a hundred times the size of the file.

use std::cell::Cell;
use std::fmt;

use dunlin_catalog::edit::MAX_USERS_PER_IMPORT;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::rows::too_many_rows;
use crate::error::{Result, format_err};

/// Maximum number of different fields in a file. Each row has a cell for each of them.
pub const MAX_FIELDS: usize = 64;
/// Maximum number of values at the top and in arrays of users. One may be the array or object around the users.
const MAX_ENTRIES: usize = MAX_USERS_PER_IMPORT + 1;

/// Parses JSON values that follow each other, and keeps only what an import can use. Arrays and objects in the fields of a
/// user lose their content, and a user with too many fields keeps only one too many.
///
/// # Errors
/// The text is not JSON, or has too many users.
pub fn parse(text: &str) -> Result<Vec<Value>> {
    let entries = Cell::new(0);
    let pruner = Pruner {
        place: Place::File,
        entries: &entries,
    };
    parse_values(text, pruner).map_err(|error| {
        if entries.get() > MAX_ENTRIES {
            return too_many_rows();
        }
        format_err!("is not valid JSON: {error}; correct it, and remove any comments")
    })
}

fn parse_values(text: &str, pruner: Pruner<'_>) -> serde_json::Result<Vec<Value>> {
    let mut parser = serde_json::Deserializer::from_str(text);
    // Only a stream can tell cheaply whether another value follows, but it takes no seed.
    let ahead = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let mut values = Vec::new();
    for checked in ahead {
        pruner.count_entry::<serde_json::Error>()?;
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
}

impl Pruner<'_> {
    fn at(self, place: Place) -> Self {
        Pruner { place, ..self }
    }

    fn count_entry<E: Error>(self) -> Result<(), E> {
        self.entries.set(self.entries.get() + 1);
        if self.entries.get() > MAX_ENTRIES {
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
            while let Some(user) = array.next_element_seed(self.at(Place::User))? {
                self.count_entry::<A::Error>()?;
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
        let text = r#"{"users": [{"name": "a", "n": -1, "list": [1], "table": {"a": 1}}]} [[1]]"#;
        let users = json!({ "users": [{ "name": "a", "n": -1, "list": [], "table": {} }] });
        assert_eq!(parse(text).unwrap(), [users, json!([[]])]);

        let wide: Value = (0..1000).map(|number| (number.to_string(), 0)).collect();
        let wide = parse(&wide.to_string()).unwrap();
        assert_eq!(wide[0].as_object().map(Map::len), Some(MAX_FIELDS + 1));
    }

    #[test]
    fn parsing_stops_at_the_limit_of_users() {
        let lines = "{}\n".repeat(MAX_USERS_PER_IMPORT + 2);
        let array = format!("[{}", "{},".repeat(MAX_USERS_PER_IMPORT + 1));
        for start in [lines, array] {
            assert_eq!(parse(&format!("{start} not reached")), Err(too_many_rows()));
        }
        let full = format!(
            r#"{{"users": [{}{{}}]}}"#,
            "{},".repeat(MAX_USERS_PER_IMPORT - 1)
        );
        assert!(parse(&full).is_ok());
    }
}
