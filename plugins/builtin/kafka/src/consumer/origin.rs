//! Identity of the log to which an offset belongs. It is committed as the metadata of the offset.

use std::fmt;

use crate::protocol::checksum::crc32c;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Checksum of the cluster's ID.
    pub cluster: u32,
    /// ID of the topic, or 0 if the broker has none.
    pub topic: u128,
}

impl Origin {
    pub fn new(cluster_id: &str, topic: u128) -> Self {
        let cluster = crc32c(cluster_id.as_bytes());
        Origin { cluster, topic }
    }

    /// Parses the metadata of a committed offset. Returns `None` if another program has committed it.
    pub fn parse(metadata: &str) -> Option<Self> {
        let (cluster, topic) = metadata.strip_prefix("dunlin:")?.split_once(':')?;
        Some(Origin {
            cluster: u32::from_str_radix(cluster, 16).ok()?,
            topic: u128::from_str_radix(topic, 16).ok()?,
        })
    }

    /// Returns whether the topic has been deleted and created again since `earlier`. A copy in another cluster also
    /// has a new ID, but the offsets that were copied with it are valid.
    pub fn replaces(self, earlier: Origin) -> bool {
        let has_ids = self.topic != 0 && earlier.topic != 0;
        self.cluster == earlier.cluster && has_ids && self.topic != earlier.topic
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dunlin:{:x}:{:x}", self.cluster, self.topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_id_in_the_same_cluster_is_a_new_topic() {
        let origin = Origin::new("123456789", 0xab);
        assert_eq!(origin.to_string(), "dunlin:e3069283:ab");
        assert_eq!(Origin::parse("dunlin:e3069283:ab"), Some(origin));
        assert_eq!(Origin::parse(""), None);
        assert!(Origin::new("123456789", 1).replaces(origin));
        for other in [
            origin,
            Origin::new("mirror", 1),
            Origin::new("123456789", 0),
        ] {
            assert!(!other.replaces(origin) && !origin.replaces(other));
        }
    }
}
