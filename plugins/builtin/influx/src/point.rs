//! Conversion of a message to one line of line protocol.

use std::{collections::BTreeMap, io::Write, ops::Range};

use dunlin_sdk::{
    connector::Message,
    template::{Input, Template, Value},
};

use crate::{
    config::{Config, FieldType, TimeUnit, template},
    response::PossibleSchemaAdditions,
    syntax::{self, Name},
    time,
};

/// Limits for the fields that a payload can create.
const MAX_FIELDS: usize = 1000;
const MAX_KEY_BYTES: usize = 256;

/// Size limit for a line of line protocol. Once a line has reached this size, no more fields are
/// added to it.
const MAX_LINE_BYTES: usize = 4 << 20;

/// Name of the time column, which InfluxDB doesn't accept for tags and fields.
const TIME: &str = "time";

/// Rules for creating a point from a message.
pub struct Mapping {
    measurement: Template,
    /// Configured tags, sorted by name, so that the server doesn't have to sort them.
    tags: Vec<Column>,
    fields: Vec<Column>,
    fields_from: Option<Template>,
    value_per_type: bool,
    types: BTreeMap<String, FieldType>,
    timestamp: Option<(Template, TimeUnit)>,
}

/// Configured tag or field.
struct Column {
    name: String,
    /// Text before the value in a line: a comma, the escaped name and `=`.
    prefix: Vec<u8>,
    template: Template,
}

/// Lines of a request, and buffers that are reused for each message.
#[derive(Default)]
pub struct Lines {
    pub bytes: Vec<u8>,
    /// Start of the current line.
    start: usize,
    /// Byte ranges of the field keys that the setting `fields_from` has added to the current line.
    keys: Vec<Range<usize>>,
    /// Field name for the current JSON member: the names of its parent objects, followed by its
    /// own.
    path: String,
}

impl Mapping {
    /// Validates the templates and names of a configuration.
    pub fn new(config: &Config) -> Result<Mapping, String> {
        let default_tags = BTreeMap::from([("topic".into(), "{topic}".into())]);
        let default_source = config.fields.is_empty().then_some("{payload}");
        let source = config.fields_from.as_deref().or(default_source);
        let unit = config.timestamp_unit.unwrap_or(TimeUnit::Ms);
        let timestamp = config
            .timestamp
            .as_deref()
            .map(|text| template("timestamp", text));
        let mapping = Mapping {
            measurement: template(
                "measurement",
                config.measurement.as_deref().unwrap_or("mqtt"),
            )?,
            tags: columns(
                "tags",
                Name::Tag,
                config.tags.as_ref().unwrap_or(&default_tags),
            )?,
            fields: columns("fields", Name::FieldKey, &config.fields)?,
            fields_from: source
                .map(|text| template("fields_from", text))
                .transpose()?,
            value_per_type: config.value_per_type,
            types: config.types.clone(),
            timestamp: timestamp.transpose()?.map(|template| (template, unit)),
        };
        mapping.check(config)?;
        Ok(mapping)
    }

    pub fn possible_schema_additions(&self) -> PossibleSchemaAdditions {
        PossibleSchemaAdditions {
            tables: !self.measurement.is_constant(),
            columns: self.fields_from.is_some(),
        }
    }

    /// Returns whether `name` occurs in the configuration as a tag, as a field, or in `types`.
    pub fn is_configured_tag_or_field(&self, name: &str) -> bool {
        let mut columns = self.tags.iter().chain(&self.fields);
        self.types.contains_key(name) || columns.any(|column| column.name == name)
    }

    fn check(&self, config: &Config) -> Result<(), String> {
        let message = Message::default();
        let input = Input::new(&message);
        if self.measurement.is_constant() {
            self.write_measurement(&input, &mut Vec::new())?;
        }
        for tag in &self.tags {
            if config.fields.contains_key(&tag.name) {
                return Err(format!("\"{}\" cannot be both a tag and a field", tag.name));
            }
            if tag.template.is_constant() {
                write_tag(tag, &input, &mut Vec::new())?;
            }
        }
        let unused = self
            .types
            .keys()
            .find(|name| !config.fields.contains_key(*name));
        if let (Some(name), None) = (unused, &self.fields_from) {
            return Err(format!("types.{name}: there is no such field"));
        }
        if self.value_per_type && (self.fields_from.is_none() || self.types.contains_key("value")) {
            return Err(
                "value_per_type needs fields_from, and cannot be combined with types.value".into(),
            );
        }
        if config.timestamp_unit.is_some() && self.timestamp.is_none() {
            return Err("timestamp_unit needs timestamp".into());
        }
        Ok(())
    }

    /// Appends the line for a message. `accepted_ns`, the time at which the broker accepted the
    /// message, is the time of the point if the message doesn't provide one.
    ///
    /// # Errors
    /// If the message doesn't fit the mapping. The lines are then unchanged.
    pub fn append(
        &self,
        input: &Input<'_>,
        accepted_ns: u64,
        lines: &mut Lines,
    ) -> Result<(), String> {
        lines.start = lines.bytes.len();
        let written = self.write(input, accepted_ns, lines);
        written.inspect_err(|_| lines.bytes.truncate(lines.start))
    }

    fn write(&self, input: &Input<'_>, accepted_ns: u64, lines: &mut Lines) -> Result<(), String> {
        self.write_measurement(input, &mut lines.bytes)?;
        for tag in &self.tags {
            write_tag(tag, input, &mut lines.bytes)?;
        }
        let fields_start = lines.bytes.len();
        self.write_fields(input, lines)?;
        // Each field starts with a comma. The first one needs a space instead.
        *lines
            .bytes
            .get_mut(fields_start)
            .ok_or("the message has no field values")? = b' ';
        let ns = self.time_from_message(input)?.unwrap_or(accepted_ns);
        // Writing to a vector cannot fail.
        let _ = writeln!(lines.bytes, " {ns}");
        Ok(())
    }

    fn write_measurement(&self, input: &Input<'_>, line: &mut Vec<u8>) -> Result<(), String> {
        let name = self.measurement.text(input)?;
        syntax::name(line, Name::Measurement, &name).map_err(|why| format!("the measurement {why}"))
    }

    fn write_fields(&self, input: &Input<'_>, lines: &mut Lines) -> Result<(), String> {
        for field in &self.fields {
            let kind = self.types.get(&field.name).copied();
            let value = match kind {
                Some(FieldType::Ignore) => continue,
                Some(_) => field.template.value_in(input)?,
                None => field.template.json_in(input)?,
            };
            if value != Value::Null {
                lines.check_length()?;
                lines.bytes.extend_from_slice(&field.prefix);
                syntax::append_field_value(&mut lines.bytes, kind, &value)
                    .map_err(|why| format!("field {:?} {why}", field.name))?;
            }
        }
        let Some(source) = &self.fields_from else {
            return Ok(());
        };
        lines.keys.clear();
        lines.path.clear();
        let value = source.json_in(input)?;
        if value.members().is_none() {
            lines.path.push_str(match value {
                Value::Bool(_) if self.value_per_type => "value_boolean",
                Value::Text(_) | Value::Json(_) if self.value_per_type => "value_string",
                _ => "value",
            });
        }
        self.write_member(&value, lines)
    }

    /// Appends the field with the name in `lines.path`, or the members of an object.
    fn write_member(&self, value: &Value<'_>, lines: &mut Lines) -> Result<(), String> {
        let kind = self.types.get(&lines.path).copied();
        if kind == Some(FieldType::Ignore) || matches!(value, Value::Null) {
            return Ok(());
        }
        if let (None, Some(members)) = (kind, value.members()) {
            let parent = lines.path.len();
            for (name, value) in members {
                if parent > 0 {
                    lines.path.push('_');
                }
                if name.is_empty() || lines.path.len() + name.len() > MAX_KEY_BYTES {
                    return Err(format!(
                        "a field name is empty or longer than {MAX_KEY_BYTES} bytes"
                    ));
                }
                lines.path.push_str(&name);
                self.write_member(&value, lines)?;
                lines.path.truncate(parent);
            }
            return Ok(());
        }
        let mut columns = self.tags.iter().chain(&self.fields);
        if lines.path == TIME || columns.any(|column| column.name == lines.path) {
            return Ok(());
        }
        lines.check_length()?;
        lines
            .write_key()
            .and_then(|()| syntax::append_field_value(&mut lines.bytes, kind, value))
            .map_err(|why| format!("field {:?} {why}", lines.path))
    }

    fn time_from_message(&self, input: &Input<'_>) -> Result<Option<u64>, String> {
        let Some((template, unit)) = &self.timestamp else {
            return Ok(None);
        };
        let value = template.value_in(input)?;
        let ns = value.as_str().and_then(|text| time::parse(text, *unit));
        if ns.is_none() && value != Value::Null {
            return Err(
                "the timestamp is not a number or an RFC 3339 time in the years 1970 to 2262"
                    .into(),
            );
        }
        Ok(ns)
    }
}

impl Lines {
    fn check_length(&self) -> Result<(), &'static str> {
        if self.bytes.len() - self.start > MAX_LINE_BYTES {
            return Err("the point is larger than 4 MiB");
        }
        Ok(())
    }

    fn write_key(&mut self) -> Result<(), &'static str> {
        if self.keys.len() == MAX_FIELDS {
            return Err("exceeds the limit of 1,000 fields");
        }
        self.bytes.push(b',');
        let start = self.bytes.len();
        syntax::name(&mut self.bytes, Name::FieldKey, &self.path)?;
        // Refuses a repeated field key, because servers handle it differently: they store the last
        // value, both values or neither.
        let key = &self.bytes[start..];
        if self
            .keys
            .iter()
            .any(|other| self.bytes[other.clone()] == *key)
        {
            return Err("occurs twice");
        }
        self.keys.push(start..self.bytes.len());
        self.bytes.push(b'=');
        Ok(())
    }
}

/// Appends a tag, unless its value is null or empty, which line protocol cannot represent.
fn write_tag(tag: &Column, input: &Input<'_>, line: &mut Vec<u8>) -> Result<(), String> {
    let value = tag.template.value_in(input)?;
    let written = match value.as_str() {
        None => Err("is not valid UTF-8"),
        Some(text) if text.is_empty() || value == Value::Null => Ok(()),
        Some(text) => {
            line.extend_from_slice(&tag.prefix);
            syntax::name(line, Name::Tag, text)
        }
    };
    written.map_err(|why| format!("tag {:?} {why}", tag.name))
}

fn columns(
    key: &str,
    kind: Name,
    templates: &BTreeMap<String, String>,
) -> Result<Vec<Column>, String> {
    let column = |(name, text): (&String, &String)| {
        if name == TIME {
            return Err(format!("{key}.{TIME}: InfluxDB reserves this name"));
        }
        let mut prefix = vec![b','];
        syntax::name(&mut prefix, kind, name)
            .map_err(|why| format!("{key}: the name {name:?} {why}"))?;
        prefix.push(b'=');
        Ok(Column {
            name: name.clone(),
            prefix,
            template: template(&format!("{key}.{name}"), text)?,
        })
    };
    templates.iter().map(column).collect()
}
