//! JSON for a payload and the messages in it.

use std::{borrow::Cow, collections::BTreeMap};

use super::{
    birth::{Birth, Declarations, Metric},
    compression::decompress,
    error::{Error, Result},
    primitive,
    schema::{
        DataType, data_set, metadata, metric, parameter, payload, property, property_set, template,
    },
    wire::Message,
    writer::Writer,
};

/// Converts a payload to a JSON object with `timestamp`, `seq`, `metrics` and `values`.
///
/// # Errors
/// If the payload is not Sparkplug B, or exceeds a limit.
pub fn to_json(payload: &[u8], birth: Option<&Birth>) -> Result<String> {
    let birth = birth.map(|birth| Declarations {
        birth,
        same_aliases: true,
    });
    convert(&decompress(payload)?, birth)
}

/// Like [`to_json`], with the publisher's latest Sparkplug birth certificate (NBIRTH or DBIRTH
/// message). If `birth` is [newer](Birth::is_newer_than) than the payload, its aliases may have
/// changed and aren't used. It then only supplies the data types of metrics that the payload
/// identifies by name.
///
/// # Errors
/// If the payload is not Sparkplug B, or exceeds a limit.
pub fn to_json_with_latest(payload: &[u8], birth: Option<&Birth>) -> Result<String> {
    let payload = decompress(payload)?;
    let birth = birth.map(|birth| Declarations {
        birth,
        same_aliases: !birth.is_newer_than(&payload),
    });
    convert(&payload, birth)
}

fn convert(payload: &[u8], birth: Option<Declarations<'_>>) -> Result<String> {
    let message = Message::parse(payload)?;
    // Requires a known field, because many short texts parse as Protocol Buffers with only unknown
    // fields.
    if (payload::TIMESTAMP..=payload::BODY).all(|number| message.field(number).is_none()) {
        return Err(Error::Malformed("it has neither a timestamp nor metrics"));
    }
    let mut json = Writer::default();
    json.object(|json| {
        json.key("timestamp")?
            .value(message.integer(payload::TIMESTAMP)?)?;
        json.key("seq")?.value(message.integer(payload::SEQ)?)?;
        optional_text(json, "uuid", &message, payload::UUID)?;
        if let Some(body) = message.bytes(payload::BODY)? {
            primitive::bytes(json.key("body")?, body, None)?;
        }
        metrics(json.key("metrics")?, &message, payload::METRICS, birth)?;
        values(json.key("values")?, &message, payload::METRICS, birth)
    })?;
    Ok(json.finish())
}

/// Writes the metrics in a field of a payload or template as an array.
fn metrics(
    json: &mut Writer,
    parent: &Message<'_>,
    field: usize,
    birth: Option<Declarations<'_>>,
) -> Result {
    json.array(parent.messages(field), |json, message| {
        let metric = Metric::new(message?, birth)?;
        json.object(|json| metric_members(json, &metric))
    })
}

fn metric_members(json: &mut Writer, metric: &Metric<'_>) -> Result {
    let message = &metric.message;
    json.key("name")?
        .value(metric.name.map(String::from_utf8_lossy))?;
    json.key("alias")?.value(metric.alias)?;
    json.key("type")?
        .value(metric.data_type.map(DataType::name))?;
    json.key("timestamp")?
        .value(message.integer(metric::TIMESTAMP)?)?;
    value(json.key("value")?, metric, template)?;
    optional_flag(json, "is_historical", message, metric::IS_HISTORICAL)?;
    optional_flag(json, "is_transient", message, metric::IS_TRANSIENT)?;
    if let Some(set) = message.message(metric::PROPERTIES)? {
        properties(json.key("properties")?, &set)?;
    }
    if let Some(message) = message.message(metric::METADATA)? {
        metadata(json.key("metadata")?, &message)?;
    }
    Ok(())
}

/// Writes the current value of each metric in a field as an object, by name or else by alias.
fn values(
    json: &mut Writer,
    parent: &Message<'_>,
    field: usize,
    birth: Option<Declarations<'_>>,
) -> Result {
    // The metrics have already been written, so the limit of the JSON also bounds these collections.
    let (mut latest, mut positions) = (Vec::new(), BTreeMap::new());
    for encoded in parent.repeated(field) {
        let metric = Metric::new(parent.nested(encoded)?, birth)?;
        let key = match (metric.name, metric.alias) {
            _ if metric.message.flag(metric::IS_HISTORICAL)? => continue,
            (Some(name), _) => String::from_utf8_lossy(name),
            (None, Some(alias)) => Cow::Owned(alias.to_string()),
            (None, None) => continue,
        };
        let position = *positions.entry(key.clone()).or_insert(latest.len());
        match latest.get_mut(position) {
            Some(earlier) => *earlier = (key, encoded),
            None => latest.push((key, encoded)),
        }
    }
    json.object(|json| {
        latest.into_iter().try_for_each(|(key, encoded)| {
            let metric = Metric::new(parent.nested(encoded)?, birth)?;
            value(json.key(&*key)?, &metric, |json, template, members| {
                values(json, template, template::METRICS, members)
            })
        })
    })
}

fn value(
    json: &mut Writer,
    metric: &Metric<'_>,
    write_template: fn(&mut Writer, &Message<'_>, Option<Declarations<'_>>) -> Result,
) -> Result {
    let message = &metric.message;
    if message.flag(metric::IS_NULL)? {
        json.value(())
    } else if let Some(bytes) = message.bytes(metric::BYTES)? {
        primitive::bytes(json, bytes, metric.data_type)
    } else if let Some(set) = message.message(metric::DATA_SET)? {
        data_set(json, &set)
    } else if let Some(template) = message.message(metric::TEMPLATE)? {
        write_template(json, &template, metric.members)
    } else {
        primitive::scalar(json, message, metric::SCALARS, metric.data_type)
    }
}

fn template(json: &mut Writer, message: &Message<'_>, members: Option<Declarations<'_>>) -> Result {
    json.object(|json| {
        optional_text(json, "template_ref", message, template::REFERENCE)?;
        optional_text(json, "version", message, template::VERSION)?;
        optional_flag(json, "is_definition", message, template::IS_DEFINITION)?;
        json.key("parameters")?.object(|json| {
            for parameter in message.messages(template::PARAMETERS) {
                let parameter = parameter?;
                json.key(parameter.bytes(parameter::NAME)?.unwrap_or_default())?;
                let data_type = data_type(&parameter, parameter::TYPE)?;
                primitive::scalar(json, &parameter, parameter::SCALARS, data_type)?;
            }
            Ok(())
        })?;
        metrics(json.key("metrics")?, message, template::METRICS, members)
    })
}

fn data_set(json: &mut Writer, set: &Message<'_>) -> Result {
    let mut types = Vec::new();
    set.for_each_integer(data_set::TYPES, |code| {
        types.push(DataType::from_code(code))
    })?;
    let row = |json: &mut Writer, row: Result<Message<'_>>| {
        let row = row?;
        let elements = row.messages(data_set::ROW_ELEMENTS).enumerate();
        json.array(elements, |json, (column, element)| {
            let data_type = types.get(column).copied().flatten();
            primitive::scalar(json, &element?, data_set::ELEMENT_SCALARS, data_type)
        })
    };
    json.object(|json| {
        let columns = set.repeated(data_set::COLUMNS);
        json.key("columns")?
            .array(columns, |json, name| json.text(name.bytes()?))?;
        let names = types.iter().map(|it| it.map(DataType::name));
        json.key("types")?.array(names, Writer::value)?;
        json.key("rows")?.array(set.messages(data_set::ROWS), row)
    })
}

fn properties(json: &mut Writer, set: &Message<'_>) -> Result {
    let mut keys = set.repeated(property_set::KEYS);
    let mut values = set.messages(property_set::VALUES);
    json.object(|json| {
        loop {
            match (keys.next(), values.next()) {
                (Some(key), Some(value)) => property(json.key(key.bytes()?)?, &value?)?,
                (None, None) => return Ok(()),
                _ => return Err(Error::Malformed("a property lacks its key or its value")),
            }
        }
    })
}

fn property(json: &mut Writer, message: &Message<'_>) -> Result {
    if message.flag(property::IS_NULL)? {
        json.value(())
    } else if let Some(set) = message.message(property::SET)? {
        properties(json, &set)
    } else if let Some(list) = message.message(property::SET_LIST)? {
        let sets = list.messages(property_set::LIST_ELEMENTS);
        json.array(sets, |json, set| properties(json, &set?))
    } else {
        let data_type = data_type(message, property::TYPE)?;
        primitive::scalar(json, message, property::SCALARS, data_type)
    }
}

fn metadata(json: &mut Writer, message: &Message<'_>) -> Result {
    json.object(|json| {
        optional_flag(json, "is_multi_part", message, metadata::IS_MULTI_PART)?;
        for (key, field) in [("size", metadata::SIZE), ("seq", metadata::SEQ)] {
            if let Some(integer) = message.integer(field)? {
                json.key(key)?.value(integer)?;
            }
        }
        optional_text(json, "content_type", message, metadata::CONTENT_TYPE)?;
        optional_text(json, "file_name", message, metadata::FILE_NAME)?;
        optional_text(json, "file_type", message, metadata::FILE_TYPE)?;
        optional_text(json, "md5", message, metadata::MD5)?;
        optional_text(json, "description", message, metadata::DESCRIPTION)
    })
}

fn data_type(message: &Message<'_>, field: usize) -> Result<Option<DataType>> {
    Ok(message.integer(field)?.and_then(DataType::from_code))
}

/// Writes a member if the message has the field.
fn optional_text(json: &mut Writer, key: &str, message: &Message<'_>, field: usize) -> Result {
    if let Some(text) = message.bytes(field)? {
        json.key(key)?.text(text)?;
    }
    Ok(())
}

/// Writes a member if the field is true.
fn optional_flag(json: &mut Writer, key: &str, message: &Message<'_>, field: usize) -> Result {
    if message.flag(field)? {
        json.key(key)?.value(true)?;
    }
    Ok(())
}
