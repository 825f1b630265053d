//! Search in a line that `point` has written.

use crate::syntax::{self, Name};

/// Returns whether a line belongs to a measurement.
pub fn has_measurement(line: &[u8], measurement: &str) -> bool {
    let mut escaped = Vec::new();
    syntax::name(&mut escaped, Name::Measurement, measurement).is_ok()
        && line[..find(line, 0, b", ")] == escaped
}

/// Returns the offset after the key of a field, and the name of its type.
pub fn find_field_key_end_and_type(line: &[u8], name: &str) -> Option<(usize, &'static str)> {
    let mut key = Vec::new();
    syntax::name(&mut key, Name::FieldKey, name).ok()?;
    let mut separator = find(line, 0, b" ");
    loop {
        let equals = find(line, separator + 1, b"=");
        let (end, kind) = match line.get(equals + 1)? {
            b'"' => (find(line, equals + 2, b"\"") + 1, "string"),
            first => {
                let end = find(line, equals + 1, b", ");
                let kind = match (first, line[end - 1]) {
                    (b't' | b'f', _) => "boolean",
                    (_, b'i') => "integer",
                    (_, b'u') => "unsigned",
                    _ => "float",
                };
                (end, kind)
            }
        };
        if line[separator + 1..equals] == key {
            return Some((equals, kind));
        }
        if line.get(end) != Some(&b',') {
            return None;
        }
        separator = end;
    }
}

/// Returns the timestamp of a line.
pub fn time(line: &[u8]) -> Option<u64> {
    let digits = line.trim_ascii_end().rsplit(|&byte| byte == b' ').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns the offset of the next unescaped byte that is in `wanted`, or the length of the line.
fn find(line: &[u8], mut at: usize, wanted: &[u8]) -> usize {
    while let Some(byte) = line.get(at) {
        if wanted.contains(byte) {
            return at;
        }
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    line.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_and_strings_are_not_mistaken_for_fields() {
        let line = br#"m\ 1,a=",b=1 s="\",x=1 \\",a\=b=-1i,c=true,d=1u,b=1.5 7"#;
        assert!(has_measurement(line, "m 1") && !has_measurement(line, "m"));
        let kinds = ["s", "a=b", "c", "d", "b", "a", "x"]
            .map(|name| find_field_key_end_and_type(line, name).map_or("", |it| it.1));
        assert_eq!(
            kinds,
            ["string", "integer", "boolean", "unsigned", "float", "", ""]
        );
        assert_eq!(
            &line[find_field_key_end_and_type(line, "b").unwrap().0..],
            b"=1.5 7"
        );
        assert_eq!(time(line), Some(7));
    }
}
