//! Configuration errors and warnings.

use std::fmt;
use std::path::Path;

use super::tree::Origin;

/// Configuration error or warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Place where the invalid or questionable value was written.
    pub origin: Origin,
    /// Path of the key, as `listeners[0].tls.key`. Empty if the message does not refer to a key,
    /// for example because a file cannot be read.
    pub key: String,
    /// Single line that describes the problem and suggests a fix.
    pub text: String,
}

impl Diagnostic {
    /// Creates a message that refers to no key.
    pub(crate) fn at(origin: Origin, text: impl Into<String>) -> Self {
        Diagnostic {
            origin,
            key: String::new(),
            text: text.into(),
        }
    }

    /// Creates a message about a file as a whole.
    pub(crate) fn about_file(path: &Path, text: impl fmt::Display) -> Self {
        Diagnostic::at(Origin::Default, format!("{}: {text}", path.display()))
    }

    /// Creates a message about a key of the managed settings.
    pub fn managed(key: impl fmt::Display, text: impl Into<String>) -> Self {
        Diagnostic {
            origin: Origin::Managed,
            key: key.to_string(),
            text: text.into(),
        }
    }
}

impl fmt::Display for Diagnostic {
    /// Formats the message, for example: `dunlin.toml:7: listeners[0].adress: unknown key; did you
    /// mean "address"?`
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Default | Origin::Managed if self.key.is_empty() => {}
            Origin::Default | Origin::Managed => write!(out, "{}: ", self.key)?,
            // The origin names the variable, directive or option, so the key is omitted.
            Origin::Variable(_) | Origin::Directive { .. } | Origin::Argument(_) => {
                write!(out, "{}: ", self.origin)?;
            }
            Origin::Line { .. } if self.key.is_empty() => write!(out, "{}: ", self.origin)?,
            Origin::Line { .. } => write!(out, "{}: {}: ", self.origin, self.key)?,
        }
        out.write_str(&self.text)
    }
}

/// All errors in a configuration. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidConfig(pub Vec<Diagnostic>);

impl fmt::Display for InvalidConfig {
    /// Formats one error per line.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> = self.0.iter().map(Diagnostic::to_string).collect();
        out.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for InvalidConfig {}

impl From<Diagnostic> for InvalidConfig {
    fn from(error: Diagnostic) -> Self {
        InvalidConfig(vec![error])
    }
}

/// Maximum length in bytes of an unknown key for which a similar one is suggested.
const WORD_BYTES_MAX: usize = 64;

/// Returns the candidate that is most similar to `written`, or `None` if none is similar enough.
pub fn closest_match<'a>(written: &str, candidates: &[&'a str]) -> Option<&'a str> {
    if written.len() > WORD_BYTES_MAX {
        return None;
    }
    let written = written.to_lowercase();
    let likeness = |name: &&'a str| (strsim::jaro_winkler(&written, name), *name);
    let likenesses = candidates.iter().map(likeness);
    let (best, name) = likenesses.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best > 0.8).then_some(name)
}

impl std::error::Error for Diagnostic {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_keys_are_suggested() {
        let keys = ["address", "protocol", "max_qos", "mount_point"];
        assert_eq!(closest_match("adress", &keys), Some("address"));
        assert_eq!(closest_match("mountpoint", &keys), Some("mount_point"));
        assert_eq!(closest_match("maxqos", &keys), Some("max_qos"));
        assert_eq!(closest_match("banana", &keys), None);
    }
}
