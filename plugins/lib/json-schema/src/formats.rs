//! Custom formats that stand in for keywords.
//!
//! A format of `boon` is a function pointer without state. So each divisor of a schema gets its own function, which
//! finds the divisor by its index in a thread-local list.

use std::{
    borrow::Cow,
    cell::RefCell,
    error::Error,
    sync::{Arc, OnceLock},
};

use boon::{Compiler, ErrorKind, Format, ValidationError};
use serde_json::{Number, Value};

use crate::decimal;

/// Maximum number of different values for `multipleOf` in a schema.
pub const MAX_DIVISORS: usize = 16 * 16;

/// Name of the custom format that adds the checks that the validator's format `email` lacks.
pub const EMAIL: &str = "dunlin-email";
const MULTIPLE_OF: &str = "dunlin-multiple-of-";

type Check = fn(&Value) -> Result<(), Box<dyn Error>>;

/// Expands to a square table with an instance of `check_multiple_of_keyword` for each pair of indexes.
macro_rules! checks {
    ($($index:literal)*) => { checks!(@rows [$($index)*] $($index)*) };
    (@rows $columns:tt $($row:literal)*) => { [$(checks!(@row $row $columns)),*] };
    (@row $row:literal [$($column:literal)*]) => { [$(check_multiple_of_keyword::<{ $row * 16 + $column }>),*] };
}

static CHECKS: [[Check; 16]; 16] = checks!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
static NAMES: [OnceLock<String>; MAX_DIVISORS] = [const { OnceLock::new() }; MAX_DIVISORS];

thread_local! {
    /// Values of `multipleOf` in the schema that this thread currently validates against.
    static DIVISORS: RefCell<Arc<[Number]>> = RefCell::default();
}

/// Returns the name of the custom format that checks `multipleOf` for the divisor at `index`.
pub fn multiple_of_format_name(index: usize) -> String {
    format!("{MULTIPLE_OF}{index}")
}

/// Custom formats of one schema.
pub struct CustomFormats {
    divisors: Arc<[Number]>,
}

impl CustomFormats {
    /// Registers the custom formats with the schema compiler: one for `email`, and one for each of `divisors`, the
    /// values of the schema's `multipleOf` keywords. Returns `None` if there are more than [`MAX_DIVISORS`] divisors.
    pub fn try_register_with_compiler(
        compiler: &mut Compiler,
        divisors: Vec<Number>,
    ) -> Option<Self> {
        compiler.enable_format_assertions();
        compiler.register_format(Format {
            name: EMAIL,
            func: check_email,
        });
        let checks = CHECKS.as_flattened().get(..divisors.len())?;
        for (index, &func) in checks.iter().enumerate() {
            let name = NAMES[index].get_or_init(|| multiple_of_format_name(index));
            compiler.register_format(Format { name, func });
        }
        Some(CustomFormats {
            divisors: divisors.into(),
        })
    }

    /// Selects these formats for the next validation on this thread.
    pub fn activate(&self) {
        DIVISORS.set(self.divisors.clone());
    }

    /// Rewrites a validation error in terms of the user's schema: a violation of the internal format `dunlin-email`
    /// becomes one of `format: email`, and a violation of `dunlin-multiple-of-N` becomes one of `multipleOf`.
    pub fn translate_error_to_original_schema<'s>(&'s self, error: &mut ValidationError<'s, '_>) {
        if let ErrorKind::Format { got, want, .. } = &mut error.kind {
            if *want == EMAIL {
                *want = "email";
            } else if let (Some(number), Some(divisor)) =
                (got.as_number(), self.divisor_for_multiple_of_format(want))
            {
                error.kind = ErrorKind::MultipleOf {
                    got: Cow::Owned(number.clone()),
                    want: divisor,
                };
            }
        }
        for cause in &mut error.causes {
            self.translate_error_to_original_schema(cause);
        }
    }

    fn divisor_for_multiple_of_format(&self, format: &str) -> Option<&Number> {
        let index: usize = format.strip_prefix(MULTIPLE_OF)?.parse().ok()?;
        self.divisors.get(index)
    }
}

fn check_multiple_of_keyword<const INDEX: usize>(value: &Value) -> Result<(), Box<dyn Error>> {
    check_divisor(value, INDEX)
}

// Not inlined, because each instance of `check_multiple_of_keyword` would get its own copy of the code.
#[inline(never)]
fn check_divisor(value: &Value, index: usize) -> Result<(), Box<dyn Error>> {
    DIVISORS.with_borrow(|divisors| match value {
        Value::Number(number) if !decimal::is_multiple(number, &divisors[index]) => {
            Err("not a multiple".into())
        }
        _ => Ok(()),
    })
}

/// Requires a local part, and printable ASCII also within quotes (RFC 5321, section 4.1.2).
fn check_email(value: &Value) -> Result<(), Box<dyn Error>> {
    let is_printable = |byte| matches!(byte, b' '..=b'~');
    match value.as_str() {
        Some(text) if text.starts_with('@') => Err("empty local part".into()),
        Some(text) if !text.bytes().all(is_printable) => Err("invalid character".into()),
        _ => Ok(()),
    }
}
