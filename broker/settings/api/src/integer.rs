//! Integers in request bodies.

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error};
use serde_json::Value;

/// Reads an integer of at most 32 bits, or an optional one. JSON Schema counts `60.0` as an integer, but serde doesn't.
pub fn read<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<T, D::Error> {
    let mut value = Value::deserialize(from)?;
    if let Some(number) = value.as_f64()
        && number == f64::from(number as u32)
    {
        value = Value::from(number as u32);
    }
    T::deserialize(value).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_whole_numbers_in_the_range_are_read() {
        for (value, expected) in [
            (json!(60), Some(60)),
            (json!(60.0), Some(60)),
            (json!(null), None),
        ] {
            assert_eq!(read::<_, Option<u32>>(value).unwrap(), expected);
        }
        for value in [json!(0.5), json!(-1.0), json!(5e9), json!("1")] {
            assert!(read::<_, Option<u32>>(&value).is_err(), "{value}");
        }
    }
}
