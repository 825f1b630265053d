//! Sparkplug payloads of the running call.

use dunlin_sdk::sparkplug::{self, LazyBirth};

/// Copies of the Sparkplug B payloads in a plugin call, each with its index in the batch and its
/// birth certificate. Sorted by index.
///
/// The host decodes the payloads, because a filter plugin would exceed its deadline on a large
/// birth certificate.
#[derive(Default)]
pub(crate) struct SparkplugPayloads(Vec<(usize, Box<[u8]>, LazyBirth)>);

impl SparkplugPayloads {
    pub(crate) fn new<'a>(
        batch: impl IntoIterator<Item = (&'a [u8], Option<&'a LazyBirth>)>,
    ) -> Self {
        let copies = batch
            .into_iter()
            .enumerate()
            .filter_map(|(index, (payload, birth))| {
                birth.map(|birth| (index, payload.into(), birth.clone()))
            });
        SparkplugPayloads(copies.collect())
    }

    /// Decodes the Sparkplug payload of the message at `index` to JSON. Returns `None` if no
    /// Sparkplug birth message (NBIRTH or DBIRTH) is known for that payload.
    pub(crate) fn decode(&self, index: usize) -> Option<Result<String, sparkplug::Error>> {
        let position = self.0.binary_search_by_key(&index, |it| it.0).ok()?;
        let (_, payload, birth) = &self.0[position];
        Some(sparkplug::to_json_with_latest(payload, Some(birth.get()?)))
    }
}
