//! Filters that calculate.

use dunlin_sdk::{
    connector::Message,
    template::{Escape, Reason, Template},
};
use proptest::prelude::*;

use super::render;

fn calculate(payload: &str, filters: &str) -> Result<String, Reason> {
    let template = format!("{{payload|{filters}}}");
    render(&template, Escape::Json, &Message::new("t", payload)).map_err(|error| error.reason)
}

#[test]
fn results_are_those_of_decimal_arithmetic() {
    for (payload, filters, expected) in [
        ("21.5\n", "multiply:1.8|add:32", "70.7"),
        ("100", "subtract:32|divide:1.8|round:1", "37.8"),
        ("0.1", "add:0.2", "0.3"),
        ("273.25", "subtract:273.15", "0.1"),
        ("0.0", "add:0", "0"),
        ("7", "divide:-2", "-3.5"),
        ("1.5e3", "multiply:1e-3", "1.5"),
        ("1.005", "round:2", "1.01"),
        ("-2.5", "round", "-3"),
        ("-0.04", "round:1", "0"),
        (
            "18446744073709551615",
            "add:1|round",
            "18446744073709551616",
        ),
        ("1772368200250123000", "divide:1000", "1772368200250123"),
        ("86400.5", "multiply:1000|date", "\"1970-01-02\""),
        ("ON", "add:1|default:null|add:1", "null"),
    ] {
        assert_eq!(calculate(payload, filters).as_deref(), Ok(expected));
    }
}

#[test]
fn only_finite_numbers_are_accepted() {
    for payload in ["", "true", "NaN", "inf", "1e999", "1,5", "[1]"] {
        assert_eq!(calculate(payload, "add:1"), Err(Reason::NotNumber));
    }
    assert_eq!(calculate("1e308", "multiply:10"), Err(Reason::Overflow));
    assert_eq!(calculate("1e308", "add:1e308"), Err(Reason::Overflow));
}

#[test]
fn invalid_arguments_are_reported_with_their_position() {
    for (template, expected) in [
        ("{qos|add}", "expected `:` at column 9"),
        (
            "{qos|add:1,5}",
            "expected a number, such as 32 or -1.8 at column 10",
        ),
        ("{qos|divide:0.0}", "division by zero at column 6"),
        ("{qos|round:16}", "expected 0 to 15 decimals at column 12"),
    ] {
        assert_eq!(Template::parse(template).unwrap_err().summary(), expected);
    }
}

proptest! {
    #[test]
    fn hundredths_agree_with_integers(a in -9_999_999..9_999_999_i64, b in -99_999..99_999_i64) {
        for (filter, exact) in [("add", (a + b) * 100), ("multiply", a * b)] {
            let result = calculate(&format!("{a}e-2"), &format!("{filter}:{b}e-2"));
            prop_assert_eq!(result, Ok((exact as f64 / 1e4).to_string()));
        }
    }
}
