//! Finds the retained birth certificates for messages of Sparkplug B.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use dunlin_router::Router;
use dunlin_sdk::sparkplug::{self, Birth, LazyBirth};
use dunlin_topic::{TopicName, tenant};
use parking_lot::Mutex;

const NAMESPACE: &str = "spBv1.0/";
const CERTIFICATES: &str = "$sparkplug/certificates/";
/// Total size of the encoded certificates and their topics at which a cache is cleared.
const MAX_CACHED_BYTES: usize = 8 << 20;

/// Looks up Sparkplug B birth certificates (the retained NBIRTH and DBIRTH messages), which message templates need to
/// decode the data messages of a device. Caches the decoded certificates, because they are much larger than data
/// messages. `Default` creates a value without a router, which finds no certificates.
#[derive(Default)]
pub struct SparkplugBirthCache {
    /// Weak, so that plugins and waiting messages don't keep the router alive.
    router: Weak<Router>,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    by_topic: HashMap<String, Arc<Certificate>>,
    /// Total bytes of the Sparkplug birth certificates that were inserted since the cache was cleared. Replaced entries
    /// are not subtracted, so this is an upper bound for the size of the cache.
    bytes: usize,
}

struct Certificate {
    payload: Box<[u8]>,
    /// Size of the payload, or of its decompressed content if that is larger.
    bytes: usize,
    /// `None` if the payload is invalid.
    birth: Option<Arc<Birth>>,
}

impl SparkplugBirthCache {
    /// Creates an empty cache that looks up Sparkplug birth certificates among the retained messages of `router`.
    pub fn new(router: &Arc<Router>) -> Arc<Self> {
        Arc::new(SparkplugBirthCache {
            router: Arc::downgrade(router),
            cache: Mutex::default(),
        })
    }

    /// Returns the Sparkplug birth certificate (the last NBIRTH or DBIRTH message) of the edge node or device that
    /// `topic` belongs to. `topic` includes the mount point. Returns `None` if `topic` is itself an NBIRTH or DBIRTH
    /// topic, because the stored certificate may not have been replaced by that new message yet.
    pub fn for_topic(self: &Arc<Self>, topic: &str) -> Option<LazyBirth> {
        // `contains` is much faster than splitting, and most topics don't contain the namespace.
        if !topic.contains(NAMESPACE) {
            return None;
        }
        let kind = topic.split_once(NAMESPACE)?.1.split('/').nth(1)?;
        let certificate = certificate_topic(topic).filter(|_| !kind.ends_with("BIRTH"))?;
        let births = self.clone();
        Some(LazyBirth::new(move || births.read(certificate)))
    }

    fn read(&self, topic: String) -> Option<Arc<Birth>> {
        let name = TopicName::new_bounded(&topic, usize::MAX).ok()?;
        let message = self.router.upgrade()?.retained_message(name)?;
        let cached = self.cache.lock().by_topic.get(&topic).cloned();
        if let Some(cached) = cached.filter(|it| *it.payload == *message.payload()) {
            return cached.birth.clone();
        }
        let content = sparkplug::decompress(message.payload()).ok();
        let content_bytes = content.as_deref().map_or(0, <[u8]>::len);
        let birth = content
            .and_then(|content| Birth::decode(&content).ok())
            .map(Arc::new);
        let certificate = Certificate {
            payload: message.payload().into(),
            bytes: content_bytes.max(message.payload().len()),
            birth: birth.clone(),
        };
        self.cache.lock().insert(topic, certificate);
        birth
    }
}

impl Cache {
    fn insert(&mut self, topic: String, certificate: Certificate) {
        if self.bytes >= MAX_CACHED_BYTES {
            *self = Cache::default();
        }
        self.bytes += topic.len() + certificate.bytes;
        self.by_topic.insert(topic, Arc::new(certificate));
    }
}

/// Returns the topic of the birth certificate for a message of an edge node or device. Returns `None` for other topics,
/// including `STATE`, whose payload is JSON.
pub fn certificate_topic(topic: &str) -> Option<String> {
    let owner = tenant::of(topic);
    let (prefix, rest) = tenant::local(topic).split_once(NAMESPACE)?;
    let mount_point = prefix.trim_suffix(CERTIFICATES);
    let (group, rest) = rest.split_once('/')?;
    let (kind, publisher) = rest.split_once('/')?;
    let birth = match kind {
        "NBIRTH" | "NDATA" | "NCMD" | "NDEATH" => "NBIRTH",
        "DBIRTH" | "DDATA" | "DCMD" | "DDEATH" => "DBIRTH",
        _ => return None,
    };
    let local = format!("{mount_point}{CERTIFICATES}{NAMESPACE}{group}/{birth}/{publisher}");
    Some(
        owner
            .map(|name| tenant::topic(name, &local))
            .unwrap_or(local),
    )
}
