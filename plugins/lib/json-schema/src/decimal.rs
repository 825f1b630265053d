//! Exact divisibility of decimal numbers.

use serde_json::Number;

/// Returns whether a number is an integer multiple of a positive divisor. A float stands for the shortest decimal that
/// identifies it, which is the number as written if that has at most 15 significant digits.
pub fn is_multiple(number: &Number, divisor: &Number) -> bool {
    let (Some(number), Some(divisor)) = (Decimal::new(number), Decimal::new(divisor)) else {
        return false;
    };
    debug_assert!(divisor.digits > 0);
    if number.exponent < divisor.exponent {
        return number.digits == 0;
    }
    // Long division, which appends one zero to the number in each step.
    let mut remainder = number.digits % divisor.digits;
    for _ in divisor.exponent..number.exponent {
        remainder = remainder * 10 % divisor.digits;
    }
    remainder == 0
}

/// Absolute value `digits` × 10^`exponent`. There are at most 20 digits, and no trailing zeros.
struct Decimal {
    digits: u128,
    exponent: i32,
}

impl Decimal {
    fn new(number: &Number) -> Option<Self> {
        let scientific = match number.as_i128() {
            Some(integer) => format!("{:e}", integer.unsigned_abs()),
            None => format!("{:e}", number.as_f64()?.abs()),
        };
        let (mantissa, exponent) = scientific.split_once('e')?;
        let digits = mantissa.replace('.', "");
        let decimals = digits.len() as i32 - 1;
        Some(Decimal {
            digits: digits.parse().ok()?,
            exponent: exponent.parse::<i32>().ok()? - decimals,
        })
    }
}
