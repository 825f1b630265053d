//! Arithmetic of filters.
//!
//! Integers are exact, so that counters and times in nanoseconds keep all their digits. Other results
//! are rounded to 15 significant digits, as in spreadsheets, so that 0.1 + 0.2 is 0.3.

use std::fmt;

/// Maximum argument of `round`.
pub const MAX_DECIMALS: u32 = f64::DIGITS;

/// Finite number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Integer(i128),
    Float(f64),
}

// A number is never NaN.
impl Eq for Number {}

/// Calculation with its constant argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Add(Number),
    Subtract(Number),
    Multiply(Number),
    Divide(Number),
    /// Rounds to this number of decimal places. Ties are rounded away from zero, so 2.5 becomes 3.
    Round(u32),
}

impl Number {
    /// Parses a decimal number, and ignores whitespace around it.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim_ascii();
        let integer = text.parse().ok().map(Number::Integer);
        integer.or_else(|| Number::finite(text.parse().ok()?))
    }

    pub fn to_float(self) -> f64 {
        match self {
            Number::Integer(integer) => integer as f64,
            Number::Float(float) => float,
        }
    }

    fn finite(float: f64) -> Option<Self> {
        // The addition turns -0 into 0.
        float.is_finite().then_some(Number::Float(float + 0.0))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Number::Integer(integer) => integer.fmt(f),
            Number::Float(float) => float.fmt(f),
        }
    }
}

impl Operation {
    /// Returns the result, or `None` if it exceeds the range of floating-point numbers.
    pub fn apply(self, input: Number) -> Option<Number> {
        let exact = self.apply_to_integer(input).map(Number::Integer);
        exact.or_else(|| Number::finite(self.apply_to_float(input.to_float())?))
    }

    fn apply_to_integer(self, input: Number) -> Option<i128> {
        use Number::Integer;
        match (input, self) {
            (Integer(a), Self::Add(Integer(b))) => a.checked_add(b),
            (Integer(a), Self::Subtract(Integer(b))) => a.checked_sub(b),
            (Integer(a), Self::Multiply(Integer(b))) => a.checked_mul(b),
            (Integer(a), Self::Divide(Integer(b))) if a.checked_rem(b)? == 0 => a.checked_div(b),
            (Integer(a), Self::Round(_)) => Some(a),
            _ => None,
        }
    }

    fn apply_to_float(self, input: f64) -> Option<f64> {
        match self {
            Self::Add(term) => sum(input, term.to_float()),
            Self::Subtract(term) => sum(input, -term.to_float()),
            Self::Multiply(factor) => round_significant(input * factor.to_float()),
            Self::Divide(divisor) => round_significant(input / divisor.to_float()),
            Self::Round(_) if input.fract() == 0.0 => Some(input),
            Self::Round(decimals) => {
                let scale = 10_u64.pow(decimals) as f64;
                round_significant(round_significant(input * scale)?.round() / scale)
            }
        }
    }
}

fn round_significant(number: f64) -> Option<f64> {
    let decimals = f64::DIGITS as usize - 1;
    format!("{number:.decimals$e}").parse().ok()
}

/// Adds two numbers, and rounds the sum to the precision of the larger one. Otherwise, its
/// floating-point error would be visible when the numbers nearly cancel out.
fn sum(a: f64, b: f64) -> Option<f64> {
    let larger = a.abs().max(b.abs()).max(f64::MIN_POSITIVE);
    let decimals = (f64::from(f64::DIGITS - 1) - larger.log10().floor()).max(0.0) as usize;
    round_significant(format!("{:.decimals$}", a + b).parse().ok()?)
}
