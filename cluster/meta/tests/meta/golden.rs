//! Comparison of encoded frames and structs with their expected bytes, in a readable notation.
//!
//! Nodes of different releases exchange these bytes, and later releases read them from disk. If a
//! test fails here, do not adapt the expected bytes. Add a new variant with a new number instead,
//! as described at `wire_enum`.

use std::fmt::Debug;

use dunlin_meta::wire::{DecodeError, Reader, Wire};

/// Parses the notation for bytes: `0d` is a byte, `00x15` is that byte 15 times, and `'a/+'` is the length of this
/// string, followed by the string.
pub fn golden(written: &str) -> Vec<u8> {
    let byte = |digits| u8::from_str_radix(digits, 16).expect("hexadecimal digits");
    let words = written.split_whitespace();
    let bytes = words.flat_map(
        |word| match (word.strip_prefix('\''), word.split_once('x')) {
            (Some(text), _) => {
                let text = text.trim_end_matches('\'').as_bytes();
                [&[text.len() as u8], text].concat()
            }
            (_, Some((digits, times))) => vec![byte(digits); times.parse().expect("a number")],
            _ => vec![byte(word)],
        },
    );
    bytes.collect()
}

/// Checks that a value is encoded as the bytes in `written`, and decoded from them.
pub fn expect_bytes<T: Wire + Debug + PartialEq>(value: &T, written: &str) {
    let expected = golden(written);
    let mut bytes = Vec::new();
    value.put(&mut bytes);
    assert_eq!(
        bytes, expected,
        "nodes of other releases read {value:?} as {written}"
    );
    let mut input = Reader(&expected);
    assert_eq!(input.read().as_ref(), Ok(value));
    assert!(input.is_empty(), "{value:?} does not read all of {written}");
}

/// Checks the encoded bytes of one value for each variant of the enum `T`. Fails if `values` lacks a variant.
pub fn expect_kinds<T: Wire + Debug + PartialEq>(values: &[(T, &str)]) {
    for (value, written) in values {
        expect_bytes(value, written);
    }
    let expected = values.iter().map(|(_, written)| golden(written)[0]);
    expect_numbers(expected.collect(), |kind| {
        Reader(&[kind]).read::<T>().map(drop)
    });
}

/// Checks that the decoder `read` knows exactly the variant numbers in `expected`.
pub fn expect_numbers(mut expected: Vec<u8>, read: impl Fn(u8) -> Result<(), DecodeError>) {
    let is_known = |kind: &u8| match read(*kind) {
        Err(DecodeError(why)) => !why.starts_with("unknown"),
        Ok(()) => true,
    };
    let known: Vec<_> = (0..=u8::MAX).filter(is_known).collect();
    expected.sort_unstable();
    expected.dedup();
    assert_eq!(
        known, expected,
        "each kind needs its expected bytes in this test"
    );
}
