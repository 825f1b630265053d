//! Parameters of API requests, and their types. `dunlin-admin` checks their values.

/// Maximum number of values of a repeatable parameter.
pub const MAX_REPETITIONS: usize = 32;

/// Query parameter of an operation.
#[derive(Clone, Copy)]
pub struct Parameter {
    pub name: &'static str,
    pub kind: ParameterType,
    /// One-line description of the parameter for `openapi.json`.
    pub about: &'static str,
    /// Whether requests without the parameter are rejected.
    pub is_required: bool,
    /// Whether a request may give the parameter an empty value, as in `?search=`. The request is then treated as if it
    /// had omitted the parameter.
    pub allows_empty: bool,
    /// Whether a request may give the parameter up to [`MAX_REPETITIONS`] times, as in `?attribute=a&attribute=b`.
    pub is_repeatable: bool,
}

/// Type of a parameter, which defines its valid values.
#[derive(Clone, Copy)]
pub enum ParameterType {
    /// Non-empty text.
    Text,
    /// Integer from 1 to the given maximum.
    Count(u64),
    /// Integer from 0.
    Number,
    /// `true` or `false`.
    Flag,
    /// One of the given values.
    OneOf(&'static [&'static str]),
    /// Topic filter.
    Filter,
    /// Topic name.
    Topic,
    /// Time or offset in a stream. If the flag is true, `last` is also valid, and selects the last message of each
    /// topic.
    StreamPosition(bool),
    /// One offset for each partition of a stream, with commas between them.
    Offsets,
}

impl ParameterType {
    /// Returns the type of a path placeholder.
    pub fn for_placeholder(name: &str) -> ParameterType {
        match name {
            "topic" => ParameterType::Topic,
            "kind" => ParameterType::OneOf(&["client", "user", "address", "device", "filter"]),
            "voters" => ParameterType::OneOf(&["1", "3", "5"]),
            "count" => ParameterType::Number,
            "rule" => ParameterType::Count(u32::MAX as u64),
            _ => ParameterType::Text,
        }
    }

    /// Describes the valid values for error messages.
    pub fn expected(self) -> String {
        match self {
            ParameterType::Text => "non-empty text".into(),
            ParameterType::Count(maximum) => format!("a number from 1 to {maximum}"),
            ParameterType::Number => "a number from 0".into(),
            ParameterType::Offsets => {
                "a number from 0 for each partition, as in `next` of the previous page".into()
            }
            ParameterType::Flag => "true or false".into(),
            ParameterType::OneOf(words) => format!("one of {}", words.join(", ")),
            ParameterType::Filter => "a topic filter, such as sensors/%23".into(),
            ParameterType::Topic => "a topic name without wildcards".into(),
            ParameterType::StreamPosition(allows_last) => {
                let last = if allows_last { "last, " } else { "" };
                format!(
                    "earliest, latest, {last}a time ago such as 1h, offset:N, a date or time such as 2026-01-01 or \
                     2026-01-01T12:00:00Z, or microseconds since 1970 (append 000 to milliseconds such as `at`, and 000000 to seconds)"
                )
            }
        }
    }
}

impl Parameter {
    pub const fn new(name: &'static str, kind: ParameterType, about: &'static str) -> Self {
        Parameter {
            name,
            kind,
            about,
            is_required: false,
            allows_empty: false,
            is_repeatable: false,
        }
    }

    pub const fn text(name: &'static str, about: &'static str) -> Self {
        Self::new(name, ParameterType::Text, about)
    }

    pub const fn flag(name: &'static str, about: &'static str) -> Self {
        Self::new(name, ParameterType::Flag, about)
    }

    pub const fn number(name: &'static str, about: &'static str) -> Self {
        Self::new(name, ParameterType::Number, about)
    }

    /// Makes the parameter required.
    #[must_use]
    pub const fn required(self) -> Self {
        Parameter {
            is_required: true,
            ..self
        }
    }

    /// Treats an empty value as a missing parameter, so that a loop over pages can start with an empty cursor.
    #[must_use]
    pub const fn allow_empty(self) -> Self {
        Parameter {
            allows_empty: true,
            ..self
        }
    }

    /// Lets the parameter occur several times.
    #[must_use]
    pub const fn repeatable(self) -> Self {
        Parameter {
            is_repeatable: true,
            ..self
        }
    }

    /// Returns whether `value` counts as a missing parameter.
    pub fn is_absent(&self, value: &str) -> bool {
        self.allows_empty && value.is_empty()
    }
}

/// Parameter with the maximum number of entries in a response.
pub const LIMIT: Parameter = Parameter::new(
    "limit",
    ParameterType::Count(1000),
    "Maximum number of entries; default 100",
);
/// Parameter with the cursor of the requested page, which is `next` in the response with the previous page.
pub const AFTER: Parameter =
    Parameter::text("after", "Value of `next` on the previous page").allow_empty();
/// Parameter with the name or ID of the node that should handle the request.
pub const NODE: Parameter = Parameter::text("node", "Only this node, by name or ID");
/// Parameter with a topic filter.
pub const FILTER: Parameter = Parameter::new(
    "filter",
    ParameterType::Filter,
    "Only topics that match this filter",
);
