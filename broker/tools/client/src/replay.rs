//! Subscriptions with which `dunlin sub` reads the streams of a Dunlin broker.

use std::collections::BTreeMap;
use std::time::Instant;

use clap::Args;
use dunlin_codec::Properties;
use dunlin_topic::{TopicFilter, TopicName};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::Failure;

/// User Property with the offset of a message in its stream.
const OFFSET_PROPERTY: &str = "offset";

/// User Property with the partition to which the offset belongs.
const PARTITION_PROPERTY: &str = "partition";

/// Options of `dunlin sub` that select a stream.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub(crate) struct ReplayOptions {
    /// Begin with the stored messages of a stream: a time ago such as 1h, `earliest`, `last` for the last one of each
    /// topic, offset:N, a date, an RFC 3339 time, or microseconds since 1970
    #[arg(long, value_name = "START", value_parser = parse_start, allow_hyphen_values = true, help_heading = "Replay")]
    since: Option<String>,
    /// Read from this stream; without --since, only new messages [default with --since: a stream that covers the topic]
    #[arg(long, value_name = "NAME", value_parser = parse_topic_level, help_heading = "Replay")]
    stream: Option<String>,
}

/// Request to find the stream for a topic filter.
#[derive(Clone, Copy, Debug)]
pub struct StreamSearch<'a> {
    /// Topic filter that the user wants to read. The search looks for a stream that stores all topics that match it.
    pub filter: &'a str,
    /// Host and port of the broker; `None` for a Unix socket.
    pub address: Option<(&'a str, u16)>,
}

/// Subscriptions to streams with their positions, from which a new connection continues. Empty without a stream.
#[derive(Default)]
pub(crate) struct Replay(Vec<StreamSubscription>);

struct StreamSubscription {
    stream: String,
    filter: Option<String>,
    start: Option<String>,
    /// Offset that follows the last received message.
    next: Option<u64>,
    /// Like `next`, for each partition of a stream that has partitions.
    next_in_partitions: BTreeMap<u16, u64>,
    began_at: Instant,
    is_resumed: bool,
}

impl Replay {
    /// Chooses a stream for each topic filter. `find_stream` is only called if the options name none.
    pub fn new(
        options: &ReplayOptions,
        filters: &[String],
        find_stream: impl Fn(&str) -> Result<String, Failure>,
    ) -> Result<Self, Failure> {
        let reading = |stream, filter| StreamSubscription {
            stream,
            filter,
            start: options.since.clone(),
            next: None,
            next_in_partitions: BTreeMap::new(),
            began_at: Instant::now(),
            is_resumed: false,
        };
        let of_filter = |filter: &String| {
            if ["$share/", "$queue/", "$stream/"]
                .iter()
                .any(|it| filter.starts_with(it))
            {
                return Err(Failure::new(format!(
                    "--since and --stream need a plain topic filter, not {filter}"
                )));
            }
            let stream = options
                .stream
                .clone()
                .map_or_else(|| find_stream(filter), Ok);
            Ok(reading(stream?, Some(filter.clone())))
        };
        match (&options.stream, &options.since) {
            (None, None) => Ok(Replay::default()),
            (Some(stream), _) if filters.is_empty() => {
                Ok(Replay(vec![reading(stream.clone(), None)]))
            }
            _ => filters
                .iter()
                .map(of_filter)
                .collect::<Result<_, _>>()
                .map(Replay),
        }
    }

    /// Returns the subscriptions that deliver the messages from the current positions on, or `None` without a stream.
    pub fn subscriptions(&self) -> Option<Vec<String>> {
        (!self.0.is_empty()).then(|| {
            self.0
                .iter()
                .map(StreamSubscription::subscription)
                .collect()
        })
    }

    /// Returns the [subscriptions](Self::subscriptions) for a new connection after the first one.
    pub fn resume(&mut self) -> Option<Vec<String>> {
        for subscription in &mut self.0 {
            subscription.is_resumed = true;
        }
        self.subscriptions()
    }

    /// Advances the stream position past a received message.
    pub fn advance_stream_offset_past_message(&mut self, topic: &str, properties: Properties<'_>) {
        let mut matching = self.0.iter_mut().filter(|it| it.matches(topic));
        // If the topic matches several subscriptions, no position advances, because it is unknown which subscription
        // delivered this copy.
        if let (Some(reading), None) = (matching.next(), matching.next()) {
            reading.advance(properties);
        }
    }
}

impl StreamSubscription {
    fn advance(&mut self, properties: Properties<'_>) {
        // The broker appends `offset`, `ts` and `partition`. An earlier `partition` is from the publisher.
        let added = || {
            properties
                .user_properties()
                .skip_while(|(name, _)| *name != OFFSET_PROPERTY)
        };
        let value = |wanted| added().find_map(|(name, value)| (name == wanted).then_some(value));
        let Some(next) =
            value(OFFSET_PROPERTY).and_then(|offset| offset.parse::<u64>().ok()?.checked_add(1))
        else {
            return;
        };
        let Some(partition) = value(PARTITION_PROPERTY).and_then(|index| index.parse().ok()) else {
            self.next = Some(next);
            return;
        };
        self.next_in_partitions.insert(partition, next);
    }

    /// Returns the start for streams and partitions without a message so far. It must mean the same time as on the first connection.
    fn original_start(&self) -> Option<String> {
        if !self.is_resumed {
            return self.start.clone();
        }
        let seconds = self.began_at.elapsed().as_secs() + 1;
        Some(match self.start.as_deref() {
            None | Some("latest") => format!("{seconds}s"),
            Some(ago) if ago.ends_with(['s', 'm', 'h', 'd']) => format!("{ago}{seconds}s"),
            Some(other) => other.into(),
        })
    }

    fn subscription(&self) -> String {
        let start = self.next.map(|next| format!("offset:{next}"));
        let start = start.or_else(|| self.original_start());
        let mut start = start.map(|start| format!("@{start}")).unwrap_or_default();
        for (partition, next) in &self.next_in_partitions {
            start += &format!(",{partition}:{next}");
        }
        let filter = self.filter.as_ref().map(|it| format!("/{it}"));
        format!(
            "$stream/{}{start}{}",
            self.stream,
            filter.unwrap_or_default()
        )
    }

    fn matches(&self, topic: &str) -> bool {
        let filter = self.filter.as_deref();
        filter.is_none_or(
            |filter| match (TopicFilter::new(filter), TopicName::new(topic)) {
                (Ok(filter), Ok(topic)) => filter.matches(topic),
                _ => false,
            },
        )
    }
}

/// Parses the value of `--since`. Converts a time with a `+` in its UTC offset to microseconds since 1970, because a
/// topic filter can't contain that character.
fn parse_start(text: &str) -> Result<String, &'static str> {
    match OffsetDateTime::parse(text, &Rfc3339) {
        Ok(time) if text.contains('+') => {
            Ok((time.unix_timestamp_nanos().max(0) / 1000).to_string())
        }
        _ => parse_topic_level(text),
    }
}

/// Checks a text that becomes part of one level of a topic filter.
fn parse_topic_level(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains(['/', '+', '#', '@']) {
        return Err("must not be empty or contain /, +, # or @");
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use dunlin_codec::{PropertiesBuf, Property};

    use super::*;

    #[test]
    fn a_time_east_of_greenwich_fits_into_a_topic_filter() {
        assert_eq!(
            parse_start("2026-01-01T01:00:00+01:00").unwrap(),
            "1767225600000000"
        );
    }

    #[test]
    fn a_reader_without_a_message_continues_at_the_time_of_its_start() {
        let options = ReplayOptions {
            since: None,
            stream: Some("log".into()),
        };
        let mut replay = Replay::new(&options, &[], |_| unreachable!()).unwrap();
        assert_eq!(replay.subscriptions().unwrap(), ["$stream/log"]);
        assert!(replay.resume().unwrap()[0].starts_with("$stream/log@"));
    }

    #[test]
    fn a_new_connection_continues_after_the_last_message_of_each_filter() {
        let (since, stream) = (Some("1h".into()), None);
        let filters = ["a/#", "a/both", "b"].map(String::from);
        let find = |filter: &str| Ok(filter[..1].to_uppercase());
        let mut replay = Replay::new(&ReplayOptions { since, stream }, &filters, find).unwrap();
        for (topic, offset) in [("a/1", "7"), ("a/both", "9")] {
            let mut properties = PropertiesBuf::new();
            properties
                .push(Property::UserProperty("offset", offset))
                .unwrap();
            replay.advance_stream_offset_past_message(topic, properties.as_properties());
        }
        let expected = [
            "$stream/A@offset:8/a/#",
            "$stream/A@1h/a/both",
            "$stream/B@1h/b",
        ];
        assert_eq!(replay.subscriptions().unwrap(), expected);
    }
}
