//! MQTT features that some brokers reject without naming them, and that a bridge can do without.

use strum::VariantArray;

/// An optional MQTT feature that a bridge stops using if the remote broker rejects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(crate) enum Feature {
    /// The RETAIN flag of messages and of the will.
    Retain,
    /// QoS 2. If the remote broker rejects it, the bridge uses QoS 1.
    Qos2,
    /// The user properties that name the bridges which a message has crossed.
    LoopMarks,
    /// The user property with which an MQTT 5 client identifies itself as a bridge in CONNECT.
    ConnectProperty,
    /// The bit of the protocol level with which an MQTT 3 client identifies itself as a bridge.
    BridgeBit,
    /// The status message of the bridge on the remote broker, and the will that resets it.
    Status,
}

impl Feature {
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name of the feature in the log and the API.
    pub fn name(self) -> &'static str {
        match self {
            Feature::Retain => "retain",
            Feature::Qos2 => "qos_2",
            Feature::LoopMarks => "message_property",
            Feature::ConnectProperty => "connect_property",
            Feature::BridgeBit => "bridge_bit",
            Feature::Status => "status",
        }
    }

    /// Describes what the bridge does instead of using the feature.
    pub fn describe_behavior_without_feature(self) -> &'static str {
        match self {
            Feature::Retain => "sending messages without RETAIN",
            Feature::Qos2 => "sending QoS 2 messages with QoS 1",
            Feature::LoopMarks => {
                "sending messages without the user property dunlin-bridge, so loops of several bridges are not detected"
            }
            Feature::ConnectProperty => {
                "connecting without the user property dunlin-bridge, so loops of several bridges may not be detected"
            }
            Feature::BridgeBit => {
                "connecting as a normal client, so the remote broker may return the bridge's own messages"
            }
            Feature::Status => "publishing the bridge's status and will on the local broker only",
        }
    }

    /// Returns the setting that turns the feature off permanently.
    pub fn config_line_that_disables_feature(self) -> &'static str {
        match self {
            Feature::Retain => "outgoing_retain = false",
            Feature::Qos2 => "qos = 1 in topics",
            Feature::LoopMarks | Feature::ConnectProperty => "loop_detection = false",
            Feature::BridgeBit => "try_private = false",
            Feature::Status => "notifications_local_only = true",
        }
    }
}

/// A set of features.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Features(u8);

impl Features {
    pub const NONE: Features = Features(0);

    pub fn contains(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u8) != 0
    }

    /// Adds a feature if `condition` is set.
    #[must_use]
    pub fn with_if(self, feature: Feature, condition: bool) -> Self {
        Features(self.0 | (u8::from(condition) << feature as u8))
    }

    #[must_use]
    pub fn union(self, other: Features) -> Self {
        Features(self.0 | other.0)
    }

    #[must_use]
    pub fn intersection(self, other: Features) -> Self {
        Features(self.0 & other.0)
    }

    #[must_use]
    pub fn without(self, other: Features) -> Self {
        Features(self.0 & !other.0)
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> {
        let all = Feature::ALL.iter().copied();
        all.filter(move |feature| self.contains(*feature))
    }

    /// Returns all subsets, smaller ones first. The first one is empty.
    pub fn subsets(self) -> Vec<Features> {
        let subsets = (0..=self.0).filter(|bits| bits & !self.0 == 0);
        let mut subsets: Vec<_> = subsets.map(Features).collect();
        subsets.sort_by_key(|subset| subset.0.count_ones());
        subsets
    }
}

impl From<Feature> for Features {
    fn from(feature: Feature) -> Self {
        Features::NONE.with_if(feature, true)
    }
}
