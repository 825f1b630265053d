//! Description of a directive: its name, and its effect in Dunlin.

use crate::mosquitto::arguments::{ArgumentKind, parse_value};
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::{Scope, Translation};

/// Directive of a mosquitto.conf.
pub struct Directive {
    /// Name of the directive. A trailing `*` matches all names with this prefix.
    pub name: &'static str,
    /// Part of the configuration that the directive applies to.
    pub scope: Scope,
    /// Effect of the directive in Dunlin.
    pub treatment: Treatment,
    /// Mosquitto's default value. A line with this value isn't translated, and only resets what earlier lines have set.
    /// Only `Some` for directives where translating that value would override Dunlin's own default, or cause a warning
    /// or error.
    default: Option<&'static str>,
}

/// Effect of a directive in Dunlin.
pub enum Treatment {
    /// Sets a key of the broker, listener or bridge.
    Key(&'static str, ArgumentKind),
    /// Calls a function, because the directive needs more than setting one key.
    Handler(fn(&mut Translation, &Line) -> Result<(), String>),
    /// Has no effect in Dunlin. Causes a warning with the given reason, unless the line sets
    /// Mosquitto's default value.
    Ignored(&'static str),
    /// Requests an unsupported feature. Causes an error with the given alternative, unless the line
    /// sets Mosquitto's default value.
    Refused(&'static str),
}

impl Directive {
    /// Describes a directive without a default value.
    pub const fn new(name: &'static str, scope: Scope, treatment: Treatment) -> Directive {
        Directive {
            name,
            scope,
            treatment,
            default: None,
        }
    }

    /// Sets Mosquitto's default value.
    pub const fn with_default(mut self, value: &'static str) -> Directive {
        self.default = Some(value);
        self
    }

    /// Whether the line sets the directive to Mosquitto's default value.
    pub fn is_default(&self, line: &Line) -> bool {
        let Some(default) = self.default else {
            return false;
        };
        let default = Line {
            argument: default.into(),
            ..line.clone()
        };
        match self.treatment {
            Treatment::Key(_, argument) => {
                parse_value(line, argument) == parse_value(&default, argument)
            }
            _ => normalize_bool(line.first_word()) == normalize_bool(default.first_word()),
        }
    }
}

/// Lists directives, grouped by their [`Scope`]. Each row has the name, optionally Mosquitto's
/// default value, and the [`Treatment`]: `"max_qos" default "2" => Key("max_qos", Integer)`.
macro_rules! table {
    ($($scope:ident { $($name:literal $(default $default:literal)? => $treatment:expr,)* })*) => {
        &[$($(Directive::new($name, $scope, $treatment)$(.with_default($default))?,)*)*]
    };
}
pub(super) use table;

/// Converts the booleans `0` and `1` to `false` and `true`. Returns other words unchanged.
fn normalize_bool(word: &str) -> &str {
    match word {
        "0" => "false",
        "1" => "true",
        word => word,
    }
}
