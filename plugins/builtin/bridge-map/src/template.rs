//! Templates for new topics, such as `plant/{1}/{#}`.

use dunlin_sdk::{
    bridge::Message,
    template::{Escape, Fields, Input, Template},
};

/// Parses the template of a rule with this filter.
///
/// # Errors
/// If a placeholder is invalid or not available, or the result can't be a valid topic name.
pub fn parse(text: &str, filter: &str) -> Result<Template, String> {
    // Existing configurations may write `{1}` as `{+1}`. The replacement turns that into `{01}`, which is parsed as the
    // same number.
    let template = Template::parse_with_filter(&text.replace("{+", "{0"), filter)?;
    template.check(Escape::Topic)?;
    template.check_no_timestamp()?;
    Ok(template)
}

/// Returns the new topic of a message. Returns `None` if a value is missing, or the topic would be invalid.
pub fn render(template: &Template, message: &Message) -> Option<String> {
    let input = Input::from(Fields {
        topic: &message.topic,
        payload: &message.payload,
        qos: message.qos,
        retain: message.retain,
        timestamp_ms: None,
        content_type: message.content_type.as_deref(),
        response_topic: message.response_topic.as_deref(),
        correlation_data: message.correlation_data.as_deref(),
        user_properties: Some(&message.user_properties),
    });
    let mut topic = Vec::new();
    template.render(&input, Escape::Topic, &mut topic).ok()?;
    String::from_utf8(topic).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic_name(filter: &str, template: &str, topic: &str) -> Option<String> {
        assert!(
            dunlin_sdk::topic::matches(filter, topic),
            "{filter} {topic}"
        );
        let template = parse(template, filter).unwrap();
        render(&template, &Message::new(topic, ""))
    }

    #[test]
    fn wildcards_capture_levels() {
        for (filter, template, topic, expected) in [
            ("a/+/#", "b/{1}/{#}", "a/x/y/z", "b/x/y/z"),
            ("a/+/#", "b/{1}/{#}", "a/x", "b/x"),
            ("a/+/#", "b/{1}/{#}", "a/x/", "b/x/"),
            ("a/#", "{#}/{#}/end", "a/b/c", "b/c/b/c/end"),
            ("+/+/c", "{2}-{1}/{2}", "a/b/c", "b-a/b"),
            ("#", "all/{#}", "/a", "all//a"),
            ("+/#", "{1}", "a/b", "a"),
            ("a", "b", "a", "b"),
            ("a/+/#", "{1}/{#}", "a/$b/c", "$b/c"),
            ("a/+", "{+1}/{01}", "a/b", "b/b"),
        ] {
            let found = topic_name(filter, template, topic);
            assert_eq!(
                found.as_deref(),
                Some(expected),
                "{filter} {template} {topic}"
            );
        }
    }

    #[test]
    fn invalid_topics_are_rejected() {
        assert_eq!(topic_name("a/#", "{#}", "a"), None);
        assert_eq!(topic_name("a/#", "/{#}", "a"), None);
        assert_eq!(topic_name("+/a", "{1}", "/a"), None);
        let long = "x".repeat(40_000);
        assert_eq!(topic_name("+", "{1}{1}", &long), None);
        assert_eq!(topic_name("+", "{1}", &long), Some(long));
    }

    #[test]
    fn template_placeholders_must_exist_in_filter() {
        for (template, filter, expected) in [
            ("", "a", "must not be empty"),
            ("{1}", "a/#", "no + for {1}"),
            ("{0}", "+", "no + for {0}"),
            ("{3}", "+/+", "no + for {3}"),
            ("{#}", "a/+", "no #"),
            ("{x}", "a/+", "unknown placeholder"),
            ("{timestamp}", "a", "only available in connectors"),
            ("a{1", "+", "expected `}` at column 4"),
            ("a/+", "+", "not a valid topic name"),
            ("a/#", "#", "not a valid topic name"),
        ] {
            let error = parse(template, filter).unwrap_err();
            assert!(error.contains(expected), "{template}: {error}");
        }
    }
}
