//! Names and types of metrics, from a birth certificate.

use std::collections::BTreeMap;

use super::{
    compression::decompress,
    error::{Error, MAX_BIRTH_METRICS, Result},
    schema::{DataType, metric, payload, template},
    wire::Message,
};

/// Metrics that an edge node or a device has declared in its NBIRTH or DBIRTH message.
#[derive(Clone, Debug, Default)]
pub struct Birth {
    /// Declared metrics, sorted by name.
    metrics: Vec<Declaration>,
    /// Index into `metrics` for each alias.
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
        let payload = decompress(payload)?;
        let message = Message::parse(&payload)?;
        Ok(Birth {
            timestamp: message.integer(payload::TIMESTAMP)?,
            ..Self::from_metrics(&message, payload::METRICS, &mut 0)?
        })
    }

    /// Returns whether this birth certificate has a later timestamp than a payload. The payload's
    /// aliases may then refer to other metrics.
    pub fn is_newer_than(&self, payload: &[u8]) -> bool {
        let other = decompress(payload)
            .and_then(|content| Message::parse(&content)?.integer(payload::TIMESTAMP));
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
}

/// Birth certificate as it applies to one payload.
#[derive(Clone, Copy)]
pub struct Declarations<'a> {
    pub birth: &'a Birth,
    /// Whether the numeric aliases of metrics in the payload refer to the metrics that `birth`, the
    /// Sparkplug NBIRTH or DBIRTH message, declares under these aliases.
    pub same_aliases: bool,
}

impl<'a> Declarations<'a> {
    fn find(self, name: Option<&[u8]>, alias: Option<u64>) -> Option<&'a Declaration> {
        let Birth {
            metrics, aliases, ..
        } = self.birth;
        let index = match name {
            Some(name) => metrics
                .binary_search_by_key(&name, |metric| &metric.name)
                .ok(),
            None if self.same_aliases => aliases.get(&alias?).copied(),
            None => None,
        };
        metrics.get(index?)
    }
}

/// Metric in a payload, completed from a birth certificate.
pub struct Metric<'a> {
    pub message: Message<'a>,
    pub name: Option<&'a [u8]>,
    pub alias: Option<u64>,
    pub data_type: Option<DataType>,
    /// Declared members, if the metric is a template.
    pub members: Option<Declarations<'a>>,
}

impl<'a> Metric<'a> {
    pub fn new(message: Message<'a>, birth: Option<Declarations<'a>>) -> Result<Self> {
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
            members: birth.zip(declared).map(|(parent, template)| Declarations {
                birth: &template.members,
                ..parent
            }),
        })
    }
}
