//! W3C trace context in the user properties of a message.

use dunlin_codec::Properties;

/// Maximum length in bytes of a `tracestate` that is kept. W3C Trace Context, section 3.3.1.5, requires at least this.
const MAX_STATE_BYTES: usize = 512;

/// Span of the publisher, to which the spans of the broker belong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub trace_id: u128,
    pub span_id: u64,
    /// Value of the user property `tracestate`; empty without one.
    pub state: Box<str>,
}

impl TraceParent {
    /// Reads the user properties `traceparent` and `tracestate`. Returns `None` if `traceparent` is missing or invalid,
    /// or if the publisher doesn't record this trace.
    pub fn from_properties(properties: Properties<'_>) -> Option<Self> {
        let value_of = |wanted: &str| {
            let mut all = properties.user_properties();
            all.find_map(|(name, value)| name.eq_ignore_ascii_case(wanted).then_some(value))
        };
        let (trace_id, span_id) = parse_sampled(value_of("traceparent")?)?;
        let state = value_of("tracestate").filter(|state| state.len() <= MAX_STATE_BYTES);
        Some(TraceParent {
            trace_id,
            span_id,
            state: state.unwrap_or_default().into(),
        })
    }
}

/// Returns the trace ID and span ID of a `traceparent` with the flag "sampled" (W3C Trace Context, section 3.2).
fn parse_sampled(text: &str) -> Option<(u128, u64)> {
    const SAMPLED: u128 = 1;
    let mut fields = text.trim_matches([' ', '\t']).split('-');
    let mut hex_field = |digits: usize| {
        let field = fields.next().filter(|field| field.len() == digits)?;
        let is_lower_hex = field
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        u128::from_str_radix(field, 16)
            .ok()
            .filter(|_| is_lower_hex)
    };
    let (version, trace_id, span_id, flags) =
        (hex_field(2)?, hex_field(32)?, hex_field(16)?, hex_field(2)?);
    // Later versions may add fields.
    let is_valid_version = version != 0xff && (version > 0 || fields.next().is_none());
    let is_valid = is_valid_version && trace_id != 0 && span_id != 0;
    (is_valid && flags & SAMPLED != 0).then_some((trace_id, u64::try_from(span_id).ok()?))
}

#[cfg(test)]
mod tests {
    use super::parse_sampled;

    const TRACE: &str = "0123456789abcdef0123456789abcdef";
    const SPAN: &str = "00000000000000ab";

    #[test]
    fn sampled_parents_of_all_versions_are_accepted() {
        for text in [
            format!("00-{TRACE}-{SPAN}-01"),
            format!(" 00-{TRACE}-{SPAN}-03\t"),
            format!("01-{TRACE}-{SPAN}-01-more"),
        ] {
            let expected = (0x0123_4567_89ab_cdef_0123_4567_89ab_cdef, 0xab);
            assert_eq!(parse_sampled(&text), Some(expected), "{text}");
        }
    }

    #[test]
    fn invalid_and_unsampled_parents_are_ignored() {
        for text in [
            String::new(),
            format!("00-{TRACE}-{SPAN}-00"),
            format!("00-{TRACE}-{SPAN}"),
            format!("00-{TRACE}-{SPAN}-01-more"),
            format!("ff-{TRACE}-{SPAN}-01"),
            format!("00-{}-{SPAN}-01", TRACE.to_uppercase()),
            format!("00-{}-{SPAN}-01", "0".repeat(32)),
            format!("00-{TRACE}-{}-01", "0".repeat(16)),
            format!("00-{TRACE}-+0000000000000ab-01"),
        ] {
            assert_eq!(parse_sampled(&text), None, "{text}");
        }
    }
}
