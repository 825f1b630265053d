//! Message from which templates take their values.

use std::{borrow::Cow, cell::OnceCell};

use super::{
    error::{Reason, RenderError},
    path::{self, PathCache},
    syntax::Step,
    value::Value,
};
use crate::{
    Property, Qos,
    connector::{Batch, Message, Metadata},
    document::Index,
    host,
    scan::{self, Invalid, Observer},
    sparkplug::{self, Birth, LazyBirth},
};

/// Maximum size of a payload whose values are indexed, which takes up to 20 times as much memory. Larger ones are
/// scanned for each path.
const MAX_INDEXED_BYTES: usize = 64 << 10;

/// Message for rendering templates. Validates a JSON payload, or decodes a Sparkplug payload, on
/// first use and only once.
pub struct Input<'a> {
    pub(super) fields: Fields<'a>,
    pub(super) named: &'a [Option<&'a [u8]>],
    metadata: MetadataSource<'a>,
    document: OnceCell<Result<&'a str, Reason>>,
    birth: BirthSource<'a>,
    cache: Cache,
    pub(super) item: Option<CurrentItem<'a>>,
}

/// Decoded Sparkplug payload and results of path lookups for one message. If a plugin splits an
/// array or object in the message into items, all items share this cache, so that the payload isn't
/// parsed again for each.
#[derive(Default)]
struct Cache {
    /// Exists if the payload was validated in order to look up a path.
    payload_index: OnceCell<Index>,
    payload_paths: PathCache,
    sparkplug: OnceCell<Result<String, sparkplug::Error>>,
    sparkplug_paths: PathCache,
}

/// Current element of an array, or member of an object, that a plugin splits.
#[derive(Clone, Copy)]
pub(super) struct CurrentItem<'a> {
    pub index: usize,
    pub key: Option<&'a str>,
    pub value: &'a Value<'a>,
    /// Cached lookups in the message that this item was split from. All items of the message share
    /// them.
    cache: &'a Cache,
}

/// Source of the ID and the publisher of a message.
#[derive(Clone, Copy)]
enum MetadataSource<'a> {
    None,
    /// Values in the order of [`Metadata`].
    Given([Option<&'a str>; 3]),
    /// Pointer to the broker's function that returns a message's ID or publisher, and the index of
    /// the message in its batch. If template code called that function by name, every plugin with
    /// templates would import it, which only connectors may do.
    Broker(fn(usize, Metadata) -> Option<String>, usize),
}

/// Source of the names and types that a Sparkplug payload leaves out.
#[derive(Clone, Copy)]
enum BirthSource<'a> {
    None,
    Given(&'a Birth),
    Lazy(&'a LazyBirth),
    /// Host function that decodes the payload with the retained birth certificate, and the index of
    /// the message in its batch. It is a pointer so that only plugins that use it import the
    /// function.
    Broker(BrokerDecode, usize),
}

type BrokerDecode = fn(usize) -> Option<Result<String, ()>>;

/// Borrowed parts of a message, for creating an [`Input`] from other types than [`Message`].
#[derive(Clone, Copy, Default)]
pub struct Fields<'a> {
    /// Topic name.
    pub topic: &'a str,
    /// Application payload.
    pub payload: &'a [u8],
    /// QoS of the message.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
    /// Time of the message in milliseconds since 1970.
    pub timestamp_ms: Option<u64>,
    /// Content Type.
    pub content_type: Option<&'a str>,
    /// Response Topic.
    pub response_topic: Option<&'a str>,
    /// Correlation Data.
    pub correlation_data: Option<&'a [u8]>,
    /// User properties.
    pub user_properties: Option<&'a dyn Properties>,
}

/// User properties of a message.
pub trait Properties {
    /// Returns the value of the first property with a name.
    fn first_value(&self, name: &str) -> Option<&str>;
}

impl Properties for Vec<Property> {
    fn first_value(&self, name: &str) -> Option<&str> {
        let property = self.iter().find(|(other, _)| other == name);
        property.map(|(_, value)| value.as_str())
    }
}

impl<'a> Input<'a> {
    /// Creates the input for the message at an index of the batch that a connector delivers.
    ///
    /// # Panics
    /// If the batch has no such message.
    pub fn from_batch(batch: &'a Batch, index: usize) -> Self {
        Input {
            metadata: MetadataSource::Broker(host::metadata, index),
            ..Input::new(&batch.messages[index]).with_retained_birth(index)
        }
    }

    /// Creates the input for a message on its own. Unlike [`Input::from_batch`], it doesn't support
    /// `{message_id}`, `{client_id}` and `{username}`.
    pub fn new(message: &'a Message) -> Self {
        Input::from(Fields {
            topic: &message.topic,
            payload: &message.payload,
            qos: message.qos,
            retain: message.retain,
            timestamp_ms: Some(message.timestamp_ms),
            content_type: message.content_type.as_deref(),
            response_topic: message.response_topic.as_deref(),
            correlation_data: message.correlation_data.as_deref(),
            user_properties: Some(&message.user_properties),
        })
    }

    /// Adds the values for [`Template::parse_with_names`](super::Template::parse_with_names), in the
    /// order of the names. `None` is a missing value.
    #[must_use]
    pub fn with_named(self, named: &'a [Option<&'a [u8]>]) -> Self {
        Input { named, ..self }
    }

    /// Adds the values for `{message_id}`, `{client_id}` and `{username}`. `None` is a missing value.
    #[must_use]
    pub fn with_metadata(
        self,
        message_id: Option<&'a str>,
        client_id: Option<&'a str>,
        username: Option<&'a str>,
    ) -> Self {
        let metadata = MetadataSource::Given([message_id, client_id, username]);
        Input { metadata, ..self }
    }

    /// Adds the birth certificate of the publisher, from which `{sparkplug}` takes the names and
    /// types that a data message leaves out.
    #[must_use]
    pub fn with_birth(self, birth: &'a Birth) -> Self {
        self.with_birth_source(BirthSource::Given(birth))
    }

    /// Like [`Input::with_birth`], but the Sparkplug birth certificate (NBIRTH or DBIRTH message)
    /// is only looked up when it is first needed.
    #[must_use]
    pub fn with_lazy_birth(self, birth: Option<&'a LazyBirth>) -> Self {
        self.with_birth_source(birth.map_or(BirthSource::None, BirthSource::Lazy))
    }

    /// Like [`Input::with_birth`], with the Sparkplug birth certificate (NBIRTH or DBIRTH message)
    /// that the broker has retained. `index` is the position of this input's message in the batch
    /// that the plugin is handling; a filter plugin passes 0. In native
    /// tests, no birth certificate is found.
    #[must_use]
    pub fn with_retained_birth(self, index: usize) -> Self {
        self.with_birth_source(BirthSource::Broker(host::decode_sparkplug, index))
    }

    fn with_birth_source(self, birth: BirthSource<'a>) -> Self {
        Input {
            birth,
            cache: Cache::default(),
            ..self
        }
    }

    /// Returns the input for one element of an array, with the values for `{index}` and `{item}`.
    ///
    /// ```
    /// use dunlin_sdk::{connector::Message, template::{Input, Scope, Template}};
    ///
    /// let array = Template::parse("{payload.rooms}")?;
    /// let line = Template::parse_in("{index}: {item.name}", Scope::default().with_item())?;
    /// let message = Message::new("house", r#"{"rooms": [{"name": "hall"}, {"name": "attic"}]}"#);
    /// let input = Input::new(&message);
    /// let mut lines = Vec::new();
    /// for (index, item) in array.json_in(&input)?.elements().ok_or("no array")?.enumerate() {
    ///     lines.push(line.text(&input.for_item(index, &item))?.into_owned());
    /// }
    /// assert_eq!(lines, ["0: hall", "1: attic"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn for_item<'i>(&'i self, index: usize, value: &'i Value<'i>) -> Input<'i> {
        Input {
            fields: self.fields,
            named: self.named,
            metadata: self.metadata,
            // Otherwise, each item would validate the payload again.
            document: OnceCell::from(self.document()),
            birth: self.birth,
            cache: Cache::default(),
            item: Some(CurrentItem {
                index,
                key: None,
                value,
                cache: self.cache(),
            }),
        }
    }

    /// Adds the value for `{key}` to the result of [`Input::for_item`].
    #[must_use]
    pub fn with_key(mut self, key: Option<&'a str>) -> Self {
        if let Some(item) = &mut self.item {
            item.key = key;
        }
        self
    }

    /// Returns the whole payload as a JSON value.
    ///
    /// # Errors
    /// If the payload is not JSON.
    pub fn json(&self) -> Result<Value<'a>, RenderError> {
        Ok(Value::from_json(self.document()?))
    }

    /// Returns the validated JSON payload without surrounding whitespace.
    pub(super) fn document(&self) -> Result<&'a str, Reason> {
        *self.document.get_or_init(|| self.validate(&mut ()))
    }

    /// Returns the value at a path in a JSON payload.
    pub(super) fn field(&self, path: &[Step]) -> Result<Value<'a>, Reason> {
        let json = (*self.document.get_or_init(|| self.validate_and_index()))?;
        let Some(index) = self.cache().payload_index.get() else {
            return self.find(json, path, &self.cache().payload_paths);
        };
        let found = path::find_indexed(json, index, path);
        found.map(Value::from_json).ok_or(Reason::Missing)
    }

    fn validate_and_index(&self) -> Result<&'a str, Reason> {
        let length = self.fields.payload.len();
        if length > MAX_INDEXED_BYTES {
            return self.validate(&mut ());
        }
        let mut index = Index::for_length(length);
        let json = self.validate(&mut index)?;
        self.cache().payload_index.get_or_init(|| index);
        Ok(json)
    }

    fn validate(&self, observer: &mut impl Observer) -> Result<&'a str, Reason> {
        let text = str::from_utf8(self.json_bytes()).map_err(|_| Reason::NotJson)?;
        scan::document(text, observer).map_err(|invalid| match invalid {
            Invalid::Syntax(_) => Reason::NotJson,
            Invalid::TooDeep(_) => Reason::TooDeep,
        })
    }

    /// Returns the value at a path in a Sparkplug payload.
    pub(super) fn sparkplug_field(&self, path: &[Step]) -> Result<Value<'_>, Reason> {
        self.find(self.sparkplug()?, path, &self.cache().sparkplug_paths)
    }

    fn find<'j>(
        &self,
        json: &'j str,
        path: &[Step],
        cache: &PathCache,
    ) -> Result<Value<'j>, Reason> {
        // The cache allocates, which only pays off if lookups repeat.
        let found = if self.item.is_some() {
            cache.find(json, path)
        } else {
            path::find(json, path)
        };
        found.map(Value::from_json).ok_or(Reason::Missing)
    }

    /// Returns the JSON for a Sparkplug payload.
    fn sparkplug(&self) -> Result<&str, Reason> {
        let payload = self.fields.payload;
        let to_json = |birth| sparkplug::to_json(payload, birth);
        let decode = || match self.birth {
            BirthSource::None => to_json(None),
            BirthSource::Given(birth) => to_json(Some(birth)),
            BirthSource::Lazy(birth) => sparkplug::to_json_with_latest(payload, birth.get()),
            BirthSource::Broker(decode, index) => match decode(index) {
                Some(Ok(json)) => Ok(json),
                Some(Err(())) => to_json(None).and(Err(sparkplug::Error::BirthMismatch)),
                None => to_json(None),
            },
        };
        let json = self.cache().sparkplug.get_or_init(decode);
        json.as_deref().map_err(|error| Reason::Sparkplug(*error))
    }

    fn cache(&self) -> &Cache {
        self.item.map_or(&self.cache, |item| item.cache)
    }

    /// Returns the payload without a byte order mark, which parsers may ignore (RFC 8259, section 8.1).
    pub(super) fn json_bytes(&self) -> &'a [u8] {
        let payload = self.fields.payload;
        payload.trim_prefix(b"\xef\xbb\xbf")
    }

    pub(super) fn metadata(&self, field: Metadata) -> Result<Cow<'a, str>, Reason> {
        let value = match self.metadata {
            MetadataSource::None => return Err(Reason::NoMetadata),
            MetadataSource::Given(values) => values[field as usize].map(Cow::Borrowed),
            MetadataSource::Broker(get, index) => get(index, field).map(Cow::Owned),
        };
        value.ok_or(Reason::Missing)
    }
}

impl<'a> From<Fields<'a>> for Input<'a> {
    fn from(fields: Fields<'a>) -> Self {
        Input {
            fields,
            named: &[],
            metadata: MetadataSource::None,
            document: OnceCell::new(),
            birth: BirthSource::None,
            cache: Cache::default(),
            item: None,
        }
    }
}
