//! Documentation of configuration keys, generated from the declarations of their types.

/// Documentation of one configuration key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyReference {
    /// Path of the key, as `listeners[].tls.key`.
    pub key: String,
    /// Description of the accepted values, such as "a number".
    pub kind: String,
    /// Range of accepted values, such as "from 1 to 65535".
    pub bounds: Option<String>,
    /// Default value, formatted as in TOML. Empty if there is none.
    pub default: String,
    /// Description from the doc comment of the key.
    pub meaning: String,
}

impl KeyReference {
    /// Describes the accepted values with their range, such as "a number, from 1 to 65535".
    pub fn values(&self) -> String {
        match &self.bounds {
            Some(bounds) => format!("{}, {bounds}", self.kind),
            None => self.kind.clone(),
        }
    }

    pub(crate) fn child(&self, key: &str, doc: &str, bounds: Option<String>) -> KeyReference {
        let key = match self.key.as_str() {
            "" => key.to_owned(),
            path => format!("{path}.{key}"),
        };
        let words: Vec<&str> = doc.split_whitespace().collect();
        KeyReference {
            key,
            meaning: words.join(" "),
            bounds,
            ..KeyReference::default()
        }
    }

    pub(crate) fn list_entry(self) -> KeyReference {
        KeyReference {
            key: format!("{}[]", self.key),
            ..self
        }
    }
}
