//! Steps of an explanation.

use serde_json::{Value, json};

/// Result of one of the checks that a message passes on its way from publisher to subscriber.
pub struct Step {
    pub title: &'static str,
    /// Explanation of the result for readers without knowledge of Dunlin's internals.
    pub text: String,
    pub passed: bool,
    /// Whether the message passes, but some subscribers get it late or not at all.
    pub is_warning: bool,
    /// Excerpt of the file with the access rule that decided about the message. `None` if the rule is not from a file.
    pub excerpt: Option<Value>,
}

impl Step {
    pub fn new(title: &'static str, passed: bool, text: impl Into<String>) -> Self {
        Step {
            title,
            text: text.into(),
            passed,
            is_warning: false,
            excerpt: None,
        }
    }

    /// Creates a step at which some subscribers get the message late or not at all. The message passes if it
    /// `reaches_others`.
    pub fn obstacle(title: &'static str, reaches_others: bool, text: impl Into<String>) -> Self {
        Step {
            is_warning: reaches_others,
            ..Step::new(title, reaches_others, text)
        }
    }

    pub fn to_json(&self) -> Value {
        json!({
            "title": self.title,
            "text": self.text,
            "passed": self.passed,
            "warning": self.is_warning,
            "excerpt": self.excerpt,
        })
    }
}
