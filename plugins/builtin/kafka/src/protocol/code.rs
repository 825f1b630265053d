//! Error codes in responses.

use std::fmt;

/// Error code. It is displayed with its name in the protocol, and with advice where there is some.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub i16);

macro_rules! codes {
    ($($number:literal $name:ident $(: $advice:literal)?,)*) => {
        impl Code {
            $(pub const $name: Code = Code($number);)*
        }

        impl fmt::Display for Code {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match *self {
                    $(Code::$name => concat!(stringify!($name) $(, " (", $advice, ")")?),)*
                    Code(number) => return write!(f, "error code {number}"),
                })
            }
        }
    };
}

codes! {
    -1 UNKNOWN_SERVER_ERROR: "see the log of Kafka",
    0 NONE,
    1 OFFSET_OUT_OF_RANGE,
    2 CORRUPT_MESSAGE,
    3 UNKNOWN_TOPIC_OR_PARTITION,
    5 LEADER_NOT_AVAILABLE,
    6 NOT_LEADER_OR_FOLLOWER,
    7 REQUEST_TIMED_OUT,
    8 BROKER_NOT_AVAILABLE,
    9 REPLICA_NOT_AVAILABLE,
    10 MESSAGE_TOO_LARGE: "see the topic's max.message.bytes",
    13 NETWORK_EXCEPTION,
    14 COORDINATOR_LOAD_IN_PROGRESS,
    15 COORDINATOR_NOT_AVAILABLE,
    16 NOT_COORDINATOR,
    17 INVALID_TOPIC_EXCEPTION,
    18 RECORD_LIST_TOO_LARGE: "see the topic's segment.bytes",
    19 NOT_ENOUGH_REPLICAS: "see the topic's min.insync.replicas",
    20 NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    22 ILLEGAL_GENERATION: "another consumer uses the group",
    24 INVALID_GROUP_ID,
    25 UNKNOWN_MEMBER_ID: "another consumer uses the group",
    27 REBALANCE_IN_PROGRESS: "another consumer uses the group",
    29 TOPIC_AUTHORIZATION_FAILED,
    30 GROUP_AUTHORIZATION_FAILED,
    31 CLUSTER_AUTHORIZATION_FAILED: "allow IdempotentWrite, or set idempotent = false",
    32 INVALID_TIMESTAMP: "check the clocks, the option timestamp and the topic's message.timestamp settings",
    33 UNSUPPORTED_SASL_MECHANISM,
    34 ILLEGAL_SASL_STATE: "the listener doesn't use SASL",
    35 UNSUPPORTED_VERSION,
    38 INVALID_REPLICATION_FACTOR,
    42 INVALID_REQUEST,
    43 UNSUPPORTED_FOR_MESSAGE_FORMAT: "try compression = \"none\" or idempotent = false",
    44 POLICY_VIOLATION,
    45 OUT_OF_ORDER_SEQUENCE_NUMBER,
    46 DUPLICATE_SEQUENCE_NUMBER,
    47 INVALID_PRODUCER_EPOCH,
    49 INVALID_PRODUCER_ID_MAPPING,
    56 KAFKA_STORAGE_ERROR,
    58 SASL_AUTHENTICATION_FAILED,
    59 UNKNOWN_PRODUCER_ID,
    69 GROUP_ID_NOT_FOUND,
    72 LISTENER_NOT_FOUND,
    74 FENCED_LEADER_EPOCH,
    75 UNKNOWN_LEADER_EPOCH,
    76 UNSUPPORTED_COMPRESSION_TYPE,
    78 OFFSET_NOT_AVAILABLE,
    87 INVALID_RECORD,
    89 THROTTLING_QUOTA_EXCEEDED,
    90 PRODUCER_FENCED,
}

impl Code {
    /// Returns an error unless the code is `NONE`. `detail` is the broker's error message, which may be empty.
    pub fn check(self, detail: &str) -> Result<(), String> {
        if self == Code::NONE {
            Ok(())
        } else {
            Err(self.describe(detail))
        }
    }

    /// Returns the name of the code with the start of the broker's error message.
    pub fn describe(self, detail: &str) -> String {
        if detail.is_empty() {
            self.to_string()
        } else {
            format!("{self}: {detail:.300}")
        }
    }
}
