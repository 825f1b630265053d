//! Description of a schema violation for the publisher and the operator.

use boon::{ErrorKind, ValidationError};

/// Returns the JSON pointer and the cause of the first violation, such as `/celsius: must be <= 200`.
///
/// The text leaves out the invalid value, which may be confidential. Repeated violations therefore have the same text,
/// and the broker can list them as one.
pub fn describe(error: &ValidationError<'_, '_>) -> String {
    let path = error.instance_location.to_string();
    let member = |name: &str| format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"));
    let cause = match &error.kind {
        ErrorKind::Schema { .. }
        | ErrorKind::Group
        | ErrorKind::Reference { .. }
        | ErrorKind::AllOf
            if !error.causes.is_empty() =>
        {
            return describe(&error.causes[0]);
        }
        ErrorKind::Required { want } if !want.is_empty() => {
            return format!("{}: is missing", member(want[0]));
        }
        ErrorKind::AdditionalProperties { got } if !got.is_empty() => {
            return format!("{}: is not allowed", member(&got[0]));
        }
        ErrorKind::FalseSchema | ErrorKind::Not => "is not allowed".into(),
        ErrorKind::AnyOf | ErrorKind::OneOf(None) => "matches no alternative".into(),
        ErrorKind::Format { want, .. } => format!("is not a valid {want}"),
        ErrorKind::Pattern { want, .. } => format!("must match {want}"),
        ErrorKind::Minimum { want, .. } => format!("must be >= {want}"),
        ErrorKind::Maximum { want, .. } => format!("must be <= {want}"),
        ErrorKind::ExclusiveMinimum { want, .. } => format!("must be > {want}"),
        ErrorKind::ExclusiveMaximum { want, .. } => format!("must be < {want}"),
        ErrorKind::MultipleOf { want, .. } => format!("must be a multiple of {want}"),
        kind => kind.to_string(),
    };
    let path = if path.is_empty() { "payload" } else { &path };
    format!("{path}: {cause}")
}
