//! Resource limits per client and for the whole broker.

use std::fmt;
use std::time::Duration;

use crate::schema::collection::{Auto, Override};
use crate::schema::declare::{choices, section};
use crate::schema::quantity::ByteSize;
use crate::schema::scalar::Scalar;
use crate::schema::setting::Setting;
use crate::schema::tree::Value;

choices! {
    /// Behaviour of a full queue.
    pub enum WhenFull {
        /// The queue doesn't get new messages. They are dropped and counted.
        DropNew = "drop_new",
        /// The oldest messages are dropped and counted to make room.
        DropOldest = "drop_oldest",
        /// Publishers of QoS 1 and 2 get the reason code 0x97, or are disconnected with MQTT 3. No
        /// subscriber gets their message.
        Refuse = "refuse",
    }
}

impl From<WhenFull> for dunlin_router::WhenFull {
    fn from(configured: WhenFull) -> Self {
        match configured {
            WhenFull::DropNew => Self::DropNew,
            WhenFull::DropOldest => Self::DropOldest,
            WhenFull::Refuse => Self::Refuse,
        }
    }
}

section! {
    /// Resource limits. `"auto"` limits depend on the resources of the machine or the control group
    /// of the process; `dunlin check` prints the resulting values.
    pub struct LimitsConfig {
        /// Maximum number of open connections on all listeners. `"auto"` allows one per 4 KiB of
        /// `memory`, but no more than the limit of open files (`ulimit -n`) permits. An idle client
        /// needs less than that, but more with TLS; the limit on `memory` always applies, too.
        pub connections: Option<Auto<u32>> = Some(Auto(None)); 1..=4_294_967_295,
        /// Maximum number of open connections from one IP address. Use it if each client connects
        /// from its own address, not through a proxy or load balancer. Public IPv6 addresses are
        /// counted per /64 network, here and in `[bans]`.
        pub connections_per_address: Option<u32> = None; 1..=4_294_967_295,
        /// Time between accepting a connection and receiving the complete CONNECT, including the
        /// TLS and WebSocket handshakes. The broker closes the connection after that. Raise it for
        /// slow networks.
        pub connect_timeout: Duration = Duration::from_secs(10); 100..=600_000,
        /// Time that a client may wait for the verification of its password, in addition to
        /// `connect_timeout`. The broker refuses it with Server unavailable after that. Raise it if
        /// thousands of clients with slow password hashes connect at once.
        pub authentication_timeout: Duration = Duration::from_secs(300); 100..=3_600_000,
        /// Maximum number of new connections per second on listeners with TLS. More connections
        /// wait in the backlog of the operating system. A handshake takes up to 1 ms of CPU time,
        /// so `"auto"` allows 1,000 per CPU core. Lower it to leave more CPU time to connected
        /// clients.
        pub handshakes_per_second: Option<Auto<u32>> = Some(Auto(None)); 1..=4_294_967_295,
        /// Rate limit: maximum number of PUBLISH packets per second accepted from one client. Further
        /// packets wait. Use it so that a faulty client cannot exhaust the CPU.
        pub messages_per_second: Option<u32> = None; 1..=4_294_967_295,
        /// Rate limit: maximum number of bytes per second accepted from one client. Further packets
        /// wait. Use it with `messages_per_second` if clients send large messages.
        pub bytes_per_second: Option<ByteSize> = None; 1024..=u64::MAX,
        /// Maximum size of an MQTT packet. Clients that send larger packets are disconnected.
        /// Before authentication the maximum is 512 KiB. Raise it for large payloads. Up to
        /// five copies of a packet must fit into `memory`.
        pub packet_size: ByteSize = ByteSize::mib(1); 20..=268_435_460,
        /// Maximum payload size of a PUBLISH. Larger messages are dropped and acknowledged, with an
        /// error if the client uses MQTT 5; the client stays connected. Use it to allow large
        /// packets but not large messages.
        pub payload_size: Option<ByteSize> = None,
        /// Maximum number of QoS 1 and 2 messages that a client may send before they are
        /// acknowledged. Raise it for fast publishers with high latency.
        pub receive_maximum: u16 = 1024; 1..=65_535,
        /// Maximum number of unacknowledged QoS 1 and 2 messages sent to a client. More messages
        /// wait in its queue. A lower receive maximum of the client takes precedence. Raise it for
        /// fast subscribers with high latency. Use 1 for strict ordering.
        pub inflight_messages: u16 = 1024; 1..=65_535,
        /// Maximum bytes of unacknowledged messages sent to a client. A single larger message is
        /// still sent. Lower it for clients with little memory.
        pub inflight_bytes: ByteSize = ByteSize::mib(4); 1..=4_294_967_295,
        /// Maximum number of queued messages per client, online or offline. Further messages wait
        /// with their publishers (see `backpressure_timeout`), and then `when_full` applies. With
        /// `"auto"`, only `disk` limits a persistent session, and other queues hold 10,000
        /// messages. Set it to give no client more than a fixed number.
        pub queued_messages: Option<Auto<u32>> = Some(Auto(None)); 1..=4_294_967_295,
        /// Maximum bytes of queued messages per client, with the same effect as
        /// `queued_messages`. With `"auto"`, a queue has up to 8 MiB in memory, and a persistent
        /// session keeps further messages on disk.
        pub queued_bytes: Option<Auto<ByteSize>> = Some(Auto(None)); 1024..=u64::MAX,
        /// Behaviour of a client's full queue, and the default for bridges, webhooks and
        /// connectors. With `"auto"`, nothing is lost unnoticed: the client of a clean session is
        /// disconnected with 0x97, and other queues refuse messages. An abandoned session then stops
        /// the QoS 1 and 2 publishers of its topics until it expires or is purged.
        pub when_full: Auto<WhenFull> = Auto(None),
        /// Maximum disk space for the messages that queues keep only on disk. From 95 %, the queues
        /// that exceed their share count as full. If they refuse messages, smaller queues can grow
        /// until 150 % is used. `"auto"` is half of the space that is available for `data_dir`, divided by
        /// `cluster.copies` in a cluster. Set it if other programs write to the same disk.
        pub disk: Auto<ByteSize> = Auto(None); 8_388_608..=u64::MAX,
        /// Time for which a connected client with a full queue may receive and acknowledge nothing
        /// before `when_full` applies to QoS 1 and 2. Until then, their publishers wait. With
        /// `"0s"`, publishers never wait for subscribers. Raise it for subscribers that pause.
        pub backpressure_timeout: Duration = Duration::from_secs(3); 0..=3_600_000,
        /// Message Expiry Interval for messages that have none, such as those of MQTT 3 clients.
        /// Offline clients, queues and streams then don't get expired messages. It doesn't apply to
        /// messages with the RETAIN flag, not even to their queued copies.
        pub default_message_expiry: Option<Duration> = None; 1_000..=315_360_000_000,
        /// Longest Message Expiry Interval. It also applies to retained messages and to messages
        /// without an interval, but not to the client states of `[presence]`.
        pub max_message_expiry: Option<Duration> = None; 1_000..=315_360_000_000,
        /// Maximum number of retained messages. When it is reached, messages on new topics are
        /// refused with reason code 0x97, and MQTT 3 clients are disconnected without an
        /// acknowledgement. Messages with QoS 0 are delivered but not retained. `"auto"` allows one
        /// per 2 KiB of `memory`, and at least 100,000.
        pub retained_messages: Option<Auto<u32>> = Some(Auto(None)),
        /// Maximum bytes of all retained messages. `"auto"` is a quarter of `memory`, and at least
        /// 64 MiB.
        pub retained_bytes: Option<Auto<ByteSize>> = Some(Auto(None)),
        /// Maximum number of sessions, connected or not. Further clients are refused. `"auto"`
        /// allows one per 2 KiB of `memory`, and at least 100,000. The client IDs, subscriptions
        /// and wills of all sessions may use a quarter of `memory`, or 64 MiB if that is more.
        pub sessions: Option<Auto<u32>> = Some(Auto(None)); 1..=4_294_967_295,
        /// Minimum free space on the disk of `data_dir`. Below it, the broker refuses QoS 1, QoS 2
        /// and retained messages with reason code 0x97, and disconnects MQTT 3 clients that send
        /// them, until there is enough space. The remaining space is reserved for acknowledged
        /// messages. Raise it if other programs write to the same disk.
        pub disk_reserve: ByteSize = ByteSize(64 * 1024 * 1024),
        /// Memory budget of the process. Above 85 % of it, the broker refuses new persistent
        /// sessions and retained messages on new topics. Above 100 %, it queues messages only on
        /// disk or for clients that keep up, applies `when_full` to the other queues,
        /// refuses new sessions and disconnects clients that are sending packets larger than 16
        /// KiB. Clients that already have a session may connect until usage reaches 112.5 % of the
        /// budget. `"auto"` is half the memory of the machine or its control group.
        pub memory: MemoryBudget = MemoryBudget::Auto; 16_777_216..=u64::MAX,
        /// Maximum number of levels in a topic or topic filter. Lower it to what your topics need.
        pub topic_levels: u16 = 128; 1..=65_535,
        /// Maximum length of a topic or topic filter in bytes. Lower it to what your topics need.
        pub topic_length: u16 = 4096; 1..=65_535,
        /// Maximum number of topic aliases in each direction; 0 disables them. The broker uses at
        /// most 64 in messages to a client. Raise it for clients with many long topics.
        pub topic_aliases: u16 = 32,
        /// Maximum number of topic aliases in messages to a client, instead of `topic_aliases`.
        /// Use 0 for clients that allow aliases but don't resolve them, such as Paho Java 1.2.5.
        pub outgoing_topic_aliases: Override<u16> = Override(None),
        /// Maximum number of subscriptions per session. Raise it for gateways.
        pub subscriptions: u32 = 10_000; 1..=4_294_967_295,
        /// Maximum keep alive in whole seconds. It is sent to MQTT 5 clients that request a longer
        /// keep alive or none. Older clients keep their own value, unless `enforce_keepalive` is
        /// set. Lower it to detect lost clients sooner.
        pub keepalive: Duration = Duration::from_secs(65_535); 10_000..=65_535_000,
        /// Whether to refuse MQTT 3.1 and 3.1.1 clients that request a keep alive longer than
        /// `keepalive`, or none, as Mosquitto does. Use it if lost clients must always be detected
        /// within that time.
        pub enforce_keepalive: bool = false,
        /// Idle time after which the operating system sends TCP keepalive probes. It closes the
        /// connection if the peer does not respond. Lower it for networks that drop idle
        /// connections.
        pub tcp_keepalive: Option<Duration> = Some(Duration::from_secs(120)); 1_000..=86_400_000,
        /// Time after which a client is disconnected if it accepts none of the data sent to it.
        /// Raise it for unreliable networks.
        pub slow_consumer_timeout: Duration = Duration::from_secs(30); 1_000..=3_600_000,
        /// CPU time per second that ACL and filter plugins may use for one client while other
        /// clients wait for its worker thread. Time that no other client needs is not limited.
        /// Raise it for gateways on a busy broker.
        pub plugin_time: Duration = Duration::from_millis(100); 1..=1_000,
    }
}

/// Resources that are available to the broker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MachineResources {
    /// Memory of the machine, or the limit of its control group if that is lower, in bytes.
    pub memory_bytes: u64,
    /// Maximum number of open files.
    pub max_open_files: u64,
    /// Number of CPU cores.
    pub cores: u64,
}

/// Limits in force on a machine, after resolving `"auto"`. `None` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EffectiveLimits {
    /// Maximum memory of the broker process in bytes.
    pub memory_bytes: Option<u64>,
    /// Maximum number of open connections.
    pub connections: Option<u32>,
    /// Maximum number of new TLS connections per second.
    pub handshakes_per_second: Option<u32>,
    /// Maximum number of sessions, connected or not.
    pub sessions: Option<u32>,
    /// Maximum number of retained messages.
    pub retained_messages: Option<u32>,
    /// Maximum total size of all retained messages.
    pub retained_bytes: Option<ByteSize>,
}

/// Minimum number of sessions, and of retained messages, that `"auto"` allows. On machines with too
/// little memory for them, [`dunlin_router::MemoryPressure`] limits memory use.
const AUTO_COUNT_MIN: u32 = 100_000;
/// Minimum bytes of retained messages that `"auto"` allows.
const RETAINED_BYTES_MIN: u64 = 64 << 20;

/// Number of open files reserved for purposes other than client connections: listeners, the store,
/// bridges, and sockets of clients that are connecting or disconnecting. At most half of all open
/// files are reserved.
const RESERVED_OPEN_FILES: u64 = 2048;

impl LimitsConfig {
    /// Calculates the values of `"auto"` limits for a machine.
    pub fn resolve(&self, machine: &MachineResources) -> EffectiveLimits {
        let budget = self.memory.bytes(machine.memory_bytes).map(whole_mebibytes);
        let memory = budget.unwrap_or(machine.memory_bytes);
        let one_for_each = |bytes| clamp_count(memory / bytes);
        let stored = one_for_each(2048).max(AUTO_COUNT_MIN);
        let retained_bytes = whole_mebibytes(memory / 4).max(RETAINED_BYTES_MIN);
        let files = machine.max_open_files;
        let files = files.saturating_sub(RESERVED_OPEN_FILES).max(files / 2);
        EffectiveLimits {
            memory_bytes: budget,
            connections: resolve_auto(self.connections, one_for_each(4096).min(clamp_count(files))),
            handshakes_per_second: resolve_auto(
                self.handshakes_per_second,
                clamp_count(machine.cores * 1000),
            ),
            sessions: resolve_auto(self.sessions, stored),
            retained_messages: resolve_auto(self.retained_messages, stored),
            retained_bytes: resolve_auto(self.retained_bytes, ByteSize(retained_bytes)),
        }
    }
}

/// Rounds a number of bytes down to whole mebibytes, which are easier to read.
fn whole_mebibytes(bytes: u64) -> u64 {
    bytes >> 20 << 20
}

fn resolve_auto<T>(limit: Option<Auto<T>>, auto: T) -> Option<T> {
    limit.map(|limit| limit.0.unwrap_or(auto))
}

fn clamp_count(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX).max(1)
}

impl fmt::Display for EffectiveLimits {
    /// Formats the limits as configuration keys with their values, one per line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |limit: Option<u32>| limit.value();
        for (key, value) in [
            ("memory", self.memory_bytes.map(ByteSize).value()),
            ("connections", number(self.connections)),
            ("handshakes_per_second", number(self.handshakes_per_second)),
            ("sessions", number(self.sessions)),
            ("retained_messages", number(self.retained_messages)),
            ("retained_bytes", self.retained_bytes.value()),
        ] {
            if let Some(value) = value {
                writeln!(f, "  limits.{key} = {value}")?;
            }
        }
        Ok(())
    }
}

/// Memory limit of the broker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryBudget {
    /// Half the memory of the machine or its control group.
    Auto,
    /// No memory limit.
    Unlimited,
    /// Fixed memory limit.
    Size(ByteSize),
}

impl MemoryBudget {
    /// Returns the limit in bytes for a machine or control group with `total` bytes of memory, or
    /// `None` for no limit.
    pub fn bytes(self, total: u64) -> Option<u64> {
        match self {
            MemoryBudget::Auto => Some(total / 2),
            MemoryBudget::Unlimited => None,
            MemoryBudget::Size(size) => Some(size.0),
        }
    }
}

impl Scalar for MemoryBudget {
    const EXPECTED: &'static str = "a size, such as \"256 MiB\", or \"auto\" or \"unlimited\"";

    fn from_text(text: &str) -> Option<Self> {
        match text {
            "auto" => Some(MemoryBudget::Auto),
            "unlimited" => Some(MemoryBudget::Unlimited),
            size => ByteSize::from_text(size).map(MemoryBudget::Size),
        }
    }

    fn from_integer(number: i64) -> Option<Self> {
        ByteSize::from_integer(number).map(MemoryBudget::Size)
    }

    fn to_value(&self) -> Value {
        match self {
            MemoryBudget::Auto => Value::Text("auto".into()),
            MemoryBudget::Unlimited => Value::Text("unlimited".into()),
            MemoryBudget::Size(size) => size.to_value(),
        }
    }

    fn amount(&self) -> Option<u64> {
        match self {
            MemoryBudget::Size(size) => Some(size.0),
            MemoryBudget::Auto | MemoryBudget::Unlimited => None,
        }
    }

    fn format_amount(bytes: u64) -> String {
        ByteSize::format_amount(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_limits_depend_on_the_machine() {
        let small = MachineResources {
            memory_bytes: 512 << 20,
            max_open_files: 1 << 20,
            cores: 2,
        };
        let limits = LimitsConfig::default().resolve(&small);
        let expected = EffectiveLimits {
            memory_bytes: Some(256 << 20),
            connections: Some(65_536),
            handshakes_per_second: Some(2_000),
            sessions: Some(131_072),
            retained_messages: Some(131_072),
            retained_bytes: Some(ByteSize::mib(64)),
        };
        assert_eq!(limits, expected);
        let files = |files| MachineResources {
            max_open_files: files,
            ..small
        };
        let connections = |machine| LimitsConfig::default().resolve(&machine).connections;
        assert_eq!(connections(files(10_000)), Some(7_952));
        assert_eq!(connections(files(1_024)), Some(512));

        // The minimums of `"auto"` limits must not fall, because existing stores could exceed them.
        let smallest = LimitsConfig::default().resolve(&MachineResources {
            memory_bytes: 32 << 20,
            ..small
        });
        let stored = (smallest.sessions, smallest.retained_messages);
        assert_eq!(stored, (Some(100_000), Some(100_000)));
        assert_eq!(smallest.retained_bytes, Some(ByteSize::mib(64)));
        assert_eq!(smallest.connections, Some(4096));

        let set = LimitsConfig {
            memory: MemoryBudget::Size(ByteSize::mib(1024)),
            connections: Some(Auto(Some(7))),
            sessions: None,
            ..LimitsConfig::default()
        };
        let limits = set.resolve(&small);
        assert_eq!((limits.connections, limits.sessions), (Some(7), None));
        assert_eq!(limits.retained_bytes, Some(ByteSize::mib(256)));
        assert!(
            limits
                .to_string()
                .contains("limits.sessions = \"unlimited\"\n")
        );
    }
}
