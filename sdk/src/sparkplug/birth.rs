//! Names and types of metrics, from a birth certificate.

use std::collections::BTreeMap;

use super::{
    error::{Error, MAX_BIRTH_METRICS, Result},
    schema::{DataType, metric, payload, template},
    wire::Message,
};

/// Metrics that an edge node or a device has declared in its NBIRTH or DBIRTH message.
#[derive(Clone, Debug, Default)]
pub struct Birth {
    /// Sorted by name.
    metrics: Vec<Declaration>,
    /// Indexes into `metrics`.
    aliases: BTreeMap<u64, usize>,
    timestamp: Option<u64>,
}

#[derive(Clone, Debug)]
struct Declaration {
    name: Box<[u8]>,
    alias: Option<u64>,
    data_type: Option<DataType>,
    members: Birth,
}

impl Birth {
    /// Decodes the payload of an NBIRTH or DBIRTH message.
    ///
    /// # Errors
    /// If the payload is not Sparkplug B, or exceeds a limit.
    pub fn decode(payload: &[u8]) -> Result<Self> {
        let message = Message::parse(payload)?;
        Ok(Birth {
            timestamp: message.integer(payload::TIMESTAMP)?,
            ..Self::from_metrics(&message, payload::METRICS, &mut 0)?
        })
    }

    /// Returns whether a payload has an earlier timestamp, so that its aliases may have had other
    /// meanings.
    pub fn is_newer_than(&self, payload: &[u8]) -> bool {
        let other = Message::parse(payload).and_then(|it| it.integer(payload::TIMESTAMP));
        matches!((self.timestamp, other), (Some(own), Ok(Some(other))) if own > other)
    }

    /// Reads the metrics in a field of a payload or template, and adds their number to `count`.
    fn from_metrics(parent: &Message<'_>, field: usize, count: &mut usize) -> Result<Self> {
        let mut metrics = Vec::new();
        for message in parent.messages(field) {
            *count += 1;
            if *count > MAX_BIRTH_METRICS {
                return Err(Error::TooManyMetrics);
            }
            let metric = Metric::new(message?, None)?;
            let members = match metric.message.message(metric::TEMPLATE)? {
                Some(template) => Self::from_metrics(&template, template::METRICS, count)?,
                None => Birth::default(),
            };
            metrics.extend(metric.name.map(|name| Declaration {
                name: name.into(),
                alias: metric.alias,
                data_type: metric.data_type,
                members,
            }));
        }
        metrics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let aliases = metrics.iter().enumerate();
        let aliases = aliases.filter_map(|(index, metric)| Some((metric.alias?, index)));
        let aliases = aliases.collect();
        Ok(Birth {
            metrics,
            aliases,
            timestamp: None,
        })
    }

    fn find(&self, name: Option<&[u8]>, alias: Option<u64>) -> Option<&Declaration> {
        let index = match name {
            Some(name) => self.metrics.binary_search_by_key(&name, |it| &it.name).ok(),
            None => self.aliases.get(&alias?).copied(),
        };
        self.metrics.get(index?)
    }
}

/// Metric in a payload, completed from a birth certificate.
pub struct Metric<'a> {
    pub message: Message<'a>,
    pub name: Option<&'a [u8]>,
    pub alias: Option<u64>,
    pub data_type: Option<DataType>,
    /// Declared members, if the metric is a template.
    pub members: Option<&'a Birth>,
}

impl<'a> Metric<'a> {
    pub fn new(message: Message<'a>, birth: Option<&'a Birth>) -> Result<Self> {
        // Some encoders send an empty name with an alias.
        let name = message.bytes(metric::NAME)?.filter(|name| !name.is_empty());
        let alias = message.integer(metric::ALIAS)?;
        let data_type = message.integer(metric::TYPE)?.and_then(DataType::from_code);
        let declared = birth.and_then(|birth| birth.find(name, alias));
        Ok(Metric {
            message,
            name: name.or(declared.map(|it| &*it.name)),
            alias,
            data_type: data_type.or(declared.and_then(|it| it.data_type)),
            members: declared.map(|it| &it.members),
        })
    }
}
