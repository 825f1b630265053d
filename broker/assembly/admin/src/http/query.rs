//! Query strings, and the valid values of parameters.

use dunlin_api::parameter::{MAX_REPETITIONS, Parameter, ParameterType};
use dunlin_queues::{Start, Starts};
use dunlin_text::percent;
use dunlin_topic::{TopicFilter, TopicName};

/// Parameter that some API clients add to bypass caches.
const CACHE_BYPASS: &str = "_";

/// Parses a query string.
///
/// # Errors
/// A parameter is unknown, occurs too often or has an invalid value, or a required one is missing.
pub fn parse(
    query: Option<&str>,
    known: &'static [Parameter],
) -> Result<Vec<(&'static str, String)>, String> {
    let mut given: Vec<(&Parameter, String)> = Vec::new();
    let pairs = query.unwrap_or_default().split('&');
    for pair in pairs.filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let decoded = |text: &str| percent::decode(&text.replace('+', " "));
        let name = decoded(name).unwrap_or_default();
        if name == CACHE_BYPASS {
            continue;
        }
        // Without a filter that the caller relies on, a list would have too many entries.
        let Some(parameter) = known.iter().find(|parameter| parameter.name == name) else {
            return Err(format!("unknown parameter {name:?}"));
        };
        let earlier = given.iter().filter(|(earlier, _)| earlier.name == name);
        match earlier.count() {
            1 if !parameter.is_repeatable => return Err(format!("{name} occurs twice")),
            MAX_REPETITIONS => {
                return Err(format!("{name} occurs more than {MAX_REPETITIONS} times"));
            }
            _ => {}
        }
        let takes = |value: &String| parameter.is_absent(value) || accepts(parameter.kind, value);
        let value = decoded(value).filter(takes);
        let value =
            value.ok_or_else(|| format!("{name}: must be {}", parameter.kind.expected()))?;
        given.push((parameter, value));
    }
    given.retain(|(parameter, value)| !parameter.is_absent(value));
    let named = given
        .into_iter()
        .map(|(parameter, value)| (parameter.name, value));
    let found = Vec::from_iter(named);
    let is_given = |name| found.iter().any(|(known, _)| *known == name);
    let mut needed = known.iter().filter(|parameter| parameter.is_required);
    if let Some(missing) = needed.find(|parameter| !is_given(parameter.name)) {
        let expected = missing.kind.expected();
        return Err(format!(
            "{} is required and must be {expected}",
            missing.name
        ));
    }
    Ok(found)
}

/// Returns whether a text is a valid value of a parameter or placeholder.
pub fn accepts(kind: ParameterType, value: &str) -> bool {
    match kind {
        ParameterType::Text => !value.is_empty(),
        ParameterType::Count(maximum) => {
            // The comparison with the original text rejects numbers with a sign or leading zeros.
            let number = value.parse::<u64>().ok().filter(|n| n.to_string() == value);
            number.is_some_and(|number| (1..=maximum).contains(&number))
        }
        ParameterType::Offsets => value
            .split(',')
            .all(|offset| accepts(ParameterType::Number, offset)),
        ParameterType::Number => value == "0" || accepts(ParameterType::Count(u64::MAX), value),
        ParameterType::Flag => matches!(value, "true" | "false"),
        ParameterType::OneOf(words) => words.contains(&value),
        // Don't limit the number of topic levels here, because that limit depends on the configuration.
        ParameterType::Filter => TopicFilter::new_bounded(value, usize::MAX).is_ok(),
        ParameterType::Topic => TopicName::new_bounded(value, usize::MAX).is_ok(),
        ParameterType::StreamPosition(allows_last) => value
            .parse()
            .is_ok_and(|starts: Starts| allows_last || starts.common != Start::LastValues),
    }
}

#[cfg(test)]
mod tests {
    use dunlin_api::parameter::{AFTER, LIMIT};

    use super::*;

    #[test]
    fn known_parameters_occur_once_and_are_validated() {
        const KNOWN: &[Parameter] = &[
            LIMIT,
            AFTER,
            Parameter::new("state", ParameterType::OneOf(&["away"]), ""),
        ];
        let good = parse(Some("limit=10&after=a+%2B&"), KNOWN);
        assert_eq!(
            good,
            Ok(vec![("limit", "10".into()), ("after", "a +".into())])
        );
        assert_eq!(parse(None, KNOWN), Ok(vec![]));
        for blank in ["_", "_=1&_=2", "after=", "after"] {
            assert_eq!(parse(Some(blank), KNOWN), Ok(vec![]), "{blank}");
        }
        for bad in [
            "limit",
            "limit=0",
            "limit=1001",
            "limit=+1",
            "limit=1&limit=1",
            "after=&after=1",
            "after=%ff",
            "state=gone",
            "connected=true",
            "%ff=1",
        ] {
            assert!(parse(Some(bad), KNOWN).is_err(), "{bad}");
        }
        const NEEDED: &[Parameter] = &[AFTER.required()];
        assert!(parse(None, NEEDED).is_err() && parse(Some("after=1"), NEEDED).is_ok());
    }

    #[test]
    fn a_repeatable_parameter_keeps_all_its_values() {
        const KNOWN: &[Parameter] = &[Parameter::text("tag", "").repeatable()];
        let both = vec![("tag", "a=1".into()), ("tag", "b".into())];
        assert_eq!(parse(Some("tag=a=1&tag=b"), KNOWN), Ok(both));
        let repeated = |count| parse(Some(&"tag=a&".repeat(count)), KNOWN);
        assert!(repeated(MAX_REPETITIONS).is_ok() && repeated(MAX_REPETITIONS + 1).is_err());
    }
}
