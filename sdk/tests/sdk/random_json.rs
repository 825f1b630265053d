//! Seeded JSON with the cases in which parsers tend to differ. The tests of the JSON filters use it, too.

#![allow(dead_code, reason = "each test uses some of the functions")]

/// Names of members as they are written. Few, so that they repeat and random paths find them.
const NAMES: [&str; 10] = ["a", "b", "c", r"\u0061", "0", "ab", "a b", "", "é", r#"\""#];

const SCALARS: [&str; 30] = [
    "null",
    "true",
    "false",
    "0",
    "-0",
    "1",
    "1.0",
    "1.00",
    "-7",
    "2.5",
    "1E+2",
    "1e-400",
    "0e999",
    "1.7976931348623157e308",
    "12345678",
    "9007199254740993",
    "18446744073709551615",
    "18446744073709551616",
    "-9223372036854775808",
    "-9223372036854775809",
    "0.1234567890123456789012",
    r#""""#,
    r#""a""#,
    r#""\u0061""#,
    r#""***""#,
    r#""a longer text, with {brackets]: 1""#,
    r#""Köln, 東京 and 😀""#,
    r#""\"\\\/\b\f\n\r\t\u0000\u001F""#,
    r#""\ud83d\ude00 \\""#,
    "\"\x7f\"",
];

const DAMAGE: [&[u8]; 24] = [
    b"\"",
    b"\\",
    b",",
    b":",
    b"{",
    b"}",
    b"[",
    b"]",
    b"0",
    b"9",
    b"-",
    b"+",
    b".",
    b"e",
    b"e999",
    b"/",
    b"\0",
    b"\n",
    b"\x0c",
    b"\x1f",
    b"\xff",
    b"\xed\xa0\x80",
    br"\ud800",
    br"\udc00",
];

/// Generator with a fixed sequence for each seed (SplitMix64).
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ bits >> 31) % limit as u64) as usize
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// Returns fewer than `limit` results of `make`.
    pub fn some<T>(&mut self, limit: usize, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(limit)).map(|_| make(self)).collect()
    }

    /// Returns valid JSON that is nested at most `depth` levels deep.
    pub fn json(&mut self, depth: usize) -> String {
        let json = match self.below(5) {
            0..3 if depth > 0 => {
                let members = self.some(6, |random| {
                    let name = random.pick(&NAMES);
                    let space = random.space();
                    format!("{space}\"{name}\"{space}:{}", random.json(depth - 1))
                });
                format!("{{{}{}}}", members.join(","), self.space())
            }
            3 if depth > 0 => {
                let elements = self.some(4, |random| random.json(depth - 1));
                format!("[{}{}]", elements.join(","), self.space())
            }
            _ => self.pick(&SCALARS).to_owned(),
        };
        format!("{}{json}{}", self.space(), self.space())
    }

    /// Returns JSON after up to two changes, which mostly make it invalid.
    pub fn damaged_json(&mut self, depth: usize) -> Vec<u8> {
        let mut json = self.json(depth).into_bytes();
        for _ in 0..self.below(3) {
            let start = self.below(json.len() + 1);
            let end = json.len().min(start + self.below(2));
            match self.below(8) {
                0 => json.truncate(start),
                1 => _ = json.drain(start..end),
                _ => _ = json.splice(start..end, self.pick(&DAMAGE).iter().copied()),
            }
        }
        json
    }

    fn space(&mut self) -> &'static str {
        self.pick(&["", "", "", "", " ", "\r\n\t"])
    }
}
