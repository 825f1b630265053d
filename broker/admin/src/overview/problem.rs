//! Type of the problems that the overview shows.

use serde_json::{Value, json};

/// Problem shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Category, such as `disk_full`. Kinds are public: they appear in the API and on `$SYS`.
    pub kind: String,
    /// Name of the affected node, client, bridge or other item; empty if there is none. Together with `kind`, it
    /// identifies a problem for as long as it lasts, while the title and the text may change.
    pub subject: String,
    pub title: String,
    /// Cause and effect of the problem, and a remedy.
    pub text: String,
    /// Dashboard page with details, followed by the selected item.
    pub page: Vec<String>,
    /// Label of the link to the dashboard page in `page`.
    pub action: &'static str,
}

impl Problem {
    /// Creates a problem that links to a page of the dashboard.
    pub fn new(
        kind: &str,
        subject: &str,
        title: impl Into<String>,
        text: impl Into<String>,
        page: &[&str],
    ) -> Self {
        let action = match page {
            ["clients", _] => "View client",
            ["clients"] => "View clients",
            ["refused", ..] => "View refusals",
            ["cluster"] => "View cluster",
            ["bridges"] => "View bridges and plugins",
            _ => "View settings",
        };
        Problem {
            kind: kind.to_owned(),
            subject: subject.to_owned(),
            title: title.into(),
            text: text.into(),
            page: page.iter().map(|part| (*part).to_owned()).collect(),
            action,
        }
    }

    /// Returns the problem in the format of the API.
    pub fn to_json(&self) -> Value {
        json!({
            "kind": self.kind,
            "subject": self.subject,
            "title": self.title,
            "text": self.text,
            "page": self.page,
            "action": self.action,
        })
    }
}
