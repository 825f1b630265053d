//! The kinds of alarms, each with its severity, remedy and causes. Metrics, alerts and the manual follow this table.
//!
//! Responses and the records of other nodes have the name of a kind as a string, because other releases have other kinds.

use std::time::Duration;

use strum::{EnumString, IntoStaticStr, VariantArray};

/// Urgency of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Severity {
    /// Clients or data are affected now, or one more failure stops the service.
    Critical,
    /// An operator has to act before it gets worse.
    Warning,
    /// Single clients misbehave, or the setup could be better.
    Info,
}

/// Type of the object that an alarm names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// IP address of clients.
    Address,
    /// Bridge, webhook or connector.
    Bridge,
    Client,
    File,
    /// One node or failover instance, or a list of nodes.
    Node,
    /// Described in the manual's entry for the kind.
    Other,
    Plugin,
    Queue,
    Stream,
    Tenant,
}

/// Alarms of another kind that explain an alarm, so that it needs no alert of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// An alarm with the same subject, from any node.
    Same(AlarmKind),
    /// An alarm with any subject that the same process has raised.
    Local(AlarmKind),
    /// Any alarm of the cluster. If a kind is its own cause, its oldest alarm explains the others.
    Any(AlarmKind),
}

/// Properties of a kind of alarm.
#[derive(Debug)]
pub struct Row {
    pub severity: Severity,
    pub subject: Subject,
    /// Time for which an alarm must last to deserve an alert.
    pub delay: Duration,
    pub causes: &'static [Cause],
    /// Description without names, and without a full stop.
    pub summary: &'static str,
    /// Advice that fits with and without Kubernetes.
    pub remedy: &'static str,
    /// Heading under which the manual lists the kind.
    pub section: &'static str,
    /// Markdown that follows the remedy in the manual. Links are relative to `broker/docs/reference`.
    pub details: &'static str,
}

macro_rules! alarm_kinds {
    ($(# $section:literal $(
        $kind:ident: $severity:ident, $subject:ident, $minutes:literal min, [$($scope:ident($cause:ident)),*]
        $summary:literal $remedy:literal $($details:literal)?
    )*)*) => {
        /// Category of a problem or an alarm.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EnumString, IntoStaticStr, VariantArray)]
        #[strum(serialize_all = "snake_case")]
        pub enum AlarmKind { $($($kind,)*)* }

        /// Rows in the order of the variants of [`AlarmKind`].
        const ROWS: &[Row] = &[$($(Row {
            severity: Severity::$severity,
            subject: Subject::$subject,
            delay: Duration::from_mins($minutes),
            causes: &[$(Cause::$scope(AlarmKind::$cause)),*],
            summary: $summary,
            remedy: $remedy,
            section: $section,
            details: concat!($($details)?),
        },)*)*];
    };
}

alarm_kinds! {
    # "Cluster"
    NodeUnreachable: Critical, Node, 0 min, [Same(DiskStalled), Same(ClusterSessions), Local(MajorityLost)]
        "A node is down or unreachable"
        "Start the node, or check the network between the nodes. `dunlin cluster status` shows the error. While the cluster has a majority, remove a node that is lost for good."
        "After a [planned stop](../operate/monitoring.md#alerts), the alert waits for 5 minutes."
    MajorityLost: Critical, Node, 0 min, []
        "Clients are refused, because too many voters are unreachable"
        "Start these nodes, or check the network between the nodes. If they are lost for good, stop a remaining node and run `dunlin cluster recover` there."
        "See [Most nodes are lost](../operate/backup.md#most-nodes-are-lost)."
    ClusterLeader: Critical, Other, 0 min, [Local(MajorityLost), Local(NodeUnreachable)]
        "The cluster has no leader"
        "Check the links between all nodes, and the disks and CPUs of the voters."
        "The subject is `leader`."
    ClusterSessions: Critical, Node, 0 min, [Local(MajorityLost)]
        "The persistent sessions of a node are unavailable"
        "Start the node, or the one with its replica. If they are lost for good, `dunlin cluster status` says whether `dunlin cluster promote NAME` can continue with an outdated replica."
        "After a planned stop of a node without any replica, the alert waits for 5 minutes."
    ClusterLoss: Critical, Node, 0 min, []
        "The sessions of a removed node are lost"
        "Keep the data directory of that node, if it exists. Otherwise, only a backup has the data."
    ClusterRoutes: Critical, Node, 0 min, []
        "A node has different subscriptions than another one"
        "Restart both nodes, one after the other."
    FailoverWaiting: Critical, Node, 0 min, [Local(MajorityLost)]
        "A node cannot take over sessions without another copy"
        "Start one of the nodes that `dunlin alarms` names."
        "See [Damage](../operate/damage.md#alarms)."
    CopiesMissing: Warning, Node, 0 min, [Local(NodeUnreachable), Any(DiskFull), Any(DiskStalled)]
        "The data of a node has too few copies"
        "Check that the other nodes are up and have free disk space. The log says why a copy fails."
    ClusterReplica: Warning, Other, 5 min, [Local(NodeUnreachable), Any(DiskFull), Any(DiskStalled)]
        "A store has no current replica"
        "Check that another node is up and has free disk space. The log says why the copy fails."
        "The subject describes the store."
    NodeLagging: Warning, Node, 5 min, [Same(NodeUnreachable), Same(DiskStalled)]
        "A node applies the changes of the cluster too slowly"
        "Check its disk and CPU."
    NodeQueueLagging: Warning, Node, 0 min, [Same(NodeUnreachable), Same(DiskFull), Same(DiskStalled), Local(MajorityLost)]
        "Messages for another node keep ageing"
        "Check that node, its disk and the link to it with `dunlin cluster status`."
    ClusterMemory: Warning, Node, 15 min, [Same(MemoryFull), Same(MemoryLow), Local(NodeUnreachable)]
        "A node lacks the memory for a failover"
        "Give it more memory, shorten queues, or add a node. `dunlin cluster status` shows how much it needs."
    ClusterMachine: Warning, Node, 15 min, [Any(ClusterMachine), Local(NodeUnreachable)]
        "A node has its replica on its own machine"
        "Run one of the nodes on another machine."
    ClusterFiles: Warning, Other, 15 min, []
        "Files or settings differ between nodes"
        "Give all nodes the same ones. `dunlin cluster status` names the differences."
        "The subject names the file or the settings."
    ClusterClock: Warning, Node, 0 min, []
        "The clock of a node differs from that of another one"
        "Synchronize the clocks of all machines with NTP."
    ClusterAuthority: Warning, Other, 0 min, []
        "The certificate authority of the cluster must be replaced"
        "Run `dunlin cluster rotate-ca` on a voter. With `cluster.secret`, first restart all nodes with a new secret, one after the other."
        "The subject is `authority`."
    NodeCertificateExpiring: Warning, Node, 5 min, [Local(MajorityLost), Same(DiskFull)]
        "A node cannot renew its certificate for the cluster"
        "See its log for the error, and check its clock."
        "It has less than 7 days left."
    VersionsDiffer: Warning, Other, 60 min, []
        "The nodes run different releases"
        "Finish the upgrade. `dunlin cluster status` shows the release of each node."
        "The subject lists the releases."
    ClusterPath: Info, Node, 15 min, []
        "Large UDP packets do not reach a node"
        "Check the network for a tunnel or a firewall that drops them."

    # "Disks and backups"
    DiskFull: Critical, Node, 0 min, []
        "The disk of a node is full"
        "Free some space, or enlarge the disk. Until then, the node refuses retained messages and those above QoS 0."
        "See [Full disk](../operate/storage.md#full-disk)."
    DiskStalled: Critical, Node, 0 min, []
        "The disk of a node is stalled"
        "Check the disk, its I/O limits, and other programs that use it."
        "See [Slow disks](../operate/storage.md#slow-disks)."
    DiskSlow: Warning, Node, 5 min, [Same(DiskFull), Same(DiskStalled)]
        "Publishers keep waiting for the disk of a node"
        "Use a faster disk, or add nodes."
    BacklogSpaceLow: Warning, Node, 0 min, [Same(DiskFull)]
        "Disk space for queues is running out"
        "Repair the consumer of the queue that `dunlin alarms` names, purge that queue, or raise `limits.disk` and restart."
        "See [Disk budget](../operate/storage.md#disk-budget)."
    DataLost: Critical, Node, 0 min, []
        "A node has started without data that it had acknowledged"
        "Check the disk. Read `damaged/lost.txt` in `data_dir`, and then delete that file."
        "See [Damage](../operate/damage.md#alarms)."
    StoreDamaged: Critical, Node, 0 min, [Any(StoreDamaged)]
        "A node has damaged files that are not repaired"
        "Check the disk, start all nodes that are down, and run `dunlin store scrub`. If no copy is intact, nothing has to be purged: only the damaged messages are lost, and the alarm ends when their queues or streams have dropped them."
        "See [Scrubbing](../operate/damage.md#scrubbing)."
    MessagesDamaged: Critical, Node, 0 min, [Same(DataLost), Same(StoreDamaged)]
        "A node has dropped damaged messages"
        "Check the disk. The log names the queues."
    DiskUnreliable: Warning, Node, 0 min, [Same(DataLost), Same(StoreDamaged), Same(MessagesDamaged)]
        "A node has repaired damaged files"
        "Replace the disk if this happens again."
    ScrubFailing: Warning, Node, 0 min, [Same(DiskFull), Same(StoreDamaged)]
        "A node cannot check or repair its files"
        "Correct the error that `dunlin alarms` shows, and run `dunlin store scrub`."
    AuditFailing: Warning, Node, 5 min, [Same(DiskFull)]
        "A node cannot write its audit trail"
        "See its log for the error. New entries wait in memory, and may be lost."
    BackupFailed: Warning, Node, 0 min, [Any(BackupFailed), Same(DiskFull), Local(MajorityLost)]
        "A scheduled backup has failed"
        "Check `backup.directory` on all nodes. `dunlin alarms` shows the errors."
        "See [Scheduled backups](../operate/backup.md#scheduled-backups)."
    BackupOverdue: Critical, Node, 0 min, [Any(BackupOverdue)]
        "A backup has been due for two hours"
        "Check `backup.directory` on all nodes. `dunlin alarms` shows the errors."

    # "Memory and limits"
    MemoryFull: Critical, Node, 0 min, []
        "A node has exceeded its memory limit"
        "Give it more memory, or purge long queues. `dunlin drops` names the clients that have lost messages."
    MemoryLow: Warning, Node, 5 min, [Same(MemoryFull)]
        "A node is low on memory"
        "Give it more memory, or delete unused sessions and retained messages."
    ClientsRefused: Warning, Node, 0 min, [Same(MemoryFull), Same(MemoryLow)]
        "A node has reached a limit and refuses clients"
        "Raise `limits.connections` or `limits.sessions`, which follow the memory by default, or add nodes."
    LimitNear: Warning, Node, 5 min, [Same(ClientsRefused)]
        "A node uses over 90 % of a limit"
        "Raise the limit that `dunlin alarms` names, or add nodes."
    MessagesRefused: Warning, Node, 0 min, [Any(QueueNearlyFull), Any(WorkQueueFull), Any(BridgeQueueFull), Any(TenantQuotaReached), Any(BacklogSpaceLow), Any(DiskFull), Any(MemoryFull)]
        "A node keeps refusing messages because a queue is full"
        "`dunlin drops` names the queue, and how to free it."
    MessagesDropped: Warning, Node, 0 min, [Local(QueueNearlyFull), Local(WorkQueueFull), Local(BridgeQueueFull), Local(TenantQuotaReached), Same(BacklogSpaceLow), Same(DiskFull), Same(MemoryFull)]
        "A node keeps dropping messages for slow or offline clients"
        "`dunlin drops` names the clients and the limits."
    TenantQuotaReached: Warning, Tenant, 0 min, []
        "A tenant has reached a quota"
        "Raise the quota, or free it as `dunlin alarms` describes."
    TenantStorageLow: Warning, Tenant, 5 min, [Same(TenantQuotaReached)]
        "A tenant uses over 90 % of its storage quota"
        "Purge its long queues, delete retained messages, or raise `max_stored_bytes`."

    # "Configuration"
    ConfigurationRejected: Critical, Node, 0 min, [Any(ConfigurationRejected)]
        "A node has rejected its configuration"
        "Correct the error that `dunlin alarms` shows. Until then, the node keeps its last accepted configuration."
    SettingsFailed: Critical, Node, 0 min, [Any(SettingsFailed)]
        "A node cannot apply the managed settings"
        "Correct the error that `dunlin alarms` shows, or run `dunlin config rollback`."
        "See [Managed settings](../guides/managed-settings.md)."
    QueuesUnsupported: Critical, Node, 0 min, [Any(QueuesUnsupported)]
        "Queues and streams cannot start on a node"
        "Set `store` to `disk`, and restart the node."
    CertificateExpired: Critical, File, 0 min, []
        "A certificate has expired"
        "Renew the certificate. The broker loads the new file without a restart."
    CertificateExpiring: Warning, File, 0 min, [Same(CertificateExpired)]
        "A certificate was not renewed in time"
        "Renew the certificate. The broker loads the new file without a restart."
    ClockUnconfirmed: Warning, Node, 0 min, [Any(ClockUnconfirmed)]
        "A node was down for long, or its clock is wrong"
        "If the clock is wrong, correct it before `clock_grace` ends. Otherwise, sessions and messages expire."
        "See [Clocks](../operate/clocks.md)."
    TenantNotConfigured: Warning, Tenant, 0 min, []
        "A tenant is not configured"
        "Add it to `tenants` on all nodes, or run `dunlin tenants delete NAME` while all nodes are up."
    PartitionsUnchanged: Warning, Other, 0 min, []
        "A change of partitions was not applied"
        "Undo the change, or follow the steps that `dunlin alarms` shows."
        "The subject is the queue, stream, connector or webhook with [partitions](../guides/partitions.md#change-the-partitions)."
    BansIneffective: Warning, Node, 0 min, [Any(BansIneffective)]
        "Bans have no effect on a node"
        "Add what they name to `presence.properties` or `presence.attributes`, or delete them. `dunlin bans list` marks them."
    RestartPending: Info, Node, 60 min, [Any(RestartPending)]
        "A changed configuration needs a restart"
        "Restart the nodes, one after the other."

    # "Bridges, webhooks and connectors"
    BridgeDisconnected: Critical, Bridge, 0 min, [Local(MajorityLost)]
        "A bridge, webhook or connector is failing"
        "Repair its destination. `dunlin bridges` shows the error and the queue."
    BridgeQueueFull: Critical, Bridge, 0 min, [Same(BridgeDisconnected), Local(DiskFull)]
        "The queue of a bridge, webhook or connector is full"
        "Speed up its destination, raise the limit, or end the session of a removed one. `dunlin alarms` says what happens to new messages."
    BridgeQueueNearlyFull: Warning, Bridge, 0 min, [Same(BridgeDisconnected), Same(BridgeQueueFull)]
        "The queue of a bridge, webhook or connector is nearly full"
        "Speed up its destination, or raise the limit. `dunlin bridges` shows when the queue will be full."
    BridgeLagging: Warning, Bridge, 0 min, [Same(BridgeDisconnected), Same(BridgeQueueNearlyFull), Local(MajorityLost)]
        "Messages for a bridge, webhook or connector keep ageing"
        "Speed up its destination. `dunlin bridges` shows the queue, and any message that blocks it."
    BridgeRemoved: Warning, Bridge, 0 min, []
        "A removed bridge, webhook or connector still collects messages"
        "Configure it again, or end its session with the command in `dunlin alarms`."
    BridgeDeadLetters: Warning, Bridge, 0 min, [Same(BridgeDisconnected)]
        "A bridge, webhook or connector has dead letters"
        "List them with `dunlin bridges --dead-letters NAME`, and retry or discard them."
    BridgeMessagesSkipped: Warning, Bridge, 0 min, [Same(BridgeDisconnected), Same(BridgeDeadLetters)]
        "A bridge, webhook or connector has skipped messages"
        "Correct the messages, or the destination that rejects them. The log has the errors."

    # "Queues and streams"
    WorkQueueFull: Critical, Queue, 0 min, [Local(DiskFull)]
        "A queue is full"
        "Add workers, retry or discard its dead letters, raise its `max_bytes`, or raise `limits.disk` and restart."
    WorkQueueNoWorkers: Warning, Queue, 0 min, [Same(WorkQueueFull), Local(MajorityLost)]
        "A queue has old messages and no workers"
        "Start the workers, and check that they may subscribe to the queue."
        "Its oldest message has waited for a minute."
    WorkQueueBlocked: Warning, Queue, 1 min, [Same(WorkQueueFull)]
        "A queue is blocked although workers are idle"
        "Look for overdue messages and missing filters with `dunlin queues show NAME`."
        "See [Queues](../guides/queues.md)."
    WorkQueueLagging: Warning, Queue, 0 min, [Same(WorkQueueFull), Same(WorkQueueNoWorkers), Same(WorkQueueBlocked), Local(MajorityLost)]
        "The workers of a queue fall behind"
        "Add workers, or repair slow ones. `dunlin queues show NAME` lists them."
    WorkQueueDeadLetters: Warning, Queue, 0 min, []
        "A queue has dead letters"
        "List them with `dunlin queues dead-letters NAME`, and retry or discard them."
    WorkQueueUndeclared: Warning, Queue, 5 min, []
        "A queue has messages, but is no longer declared"
        "Declare it again, or run `dunlin queues delete NAME`."
    StreamMessagesSkipped: Warning, Stream, 0 min, []
        "Readers of a stream have missed messages"
        "Speed up the readers, or raise the stream's `max_age` and `max_bytes`."
    StreamReaderLagging: Warning, Stream, 0 min, [Same(StreamMessagesSkipped), Local(MajorityLost)]
        "A reader of a stream falls behind"
        "Speed up the reader. `dunlin alarms` names it, and `dunlin client CLIENT_ID` shows its unacknowledged messages."
    StreamUndeclared: Warning, Stream, 5 min, []
        "A stream has messages, but is no longer declared"
        "Declare it again, or run `dunlin streams delete NAME`."

    # "Logins and plugins"
    PluginFailing: Critical, Plugin, 0 min, [Same(BridgeDisconnected)]
        "A plugin is failing"
        "See the log for the errors. Correct the plugin, or repair the service that it needs."
    LoginUnavailable: Critical, Plugin, 0 min, [Same(PluginFailing)]
        "Logins fail, because a plugin or its service is unavailable"
        "Repair the service that the plugin asks. `dunlin alarms` shows the error."
    PasswordQueue: Warning, Node, 5 min, []
        "Logins wait for the verification of passwords"
        "Look for an address that guesses passwords with `dunlin drops`, or add CPUs."
    MostLoginsFail: Warning, Node, 10 min, [Any(MostLoginsFail), Any(LoginUnavailable), Same(PasswordQueue)]
        "More logins fail than succeed"
        "Look for outdated or guessed passwords with `dunlin drops`."
    LoginFailures: Info, Address, 15 min, [Any(LoginUnavailable), Any(MostLoginsFail)]
        "Logins from an address keep failing"
        "Correct the credentials of the client, or ban the address."
    MoreLoginFailures: Info, Other, 15 min, [Local(LoginFailures), Any(LoginUnavailable), Any(MostLoginsFail)]
        "Logins from more addresses keep failing"
        "Check whether a password has changed, or whether someone is guessing passwords."

    # "Clients"
    QueueNearlyFull: Warning, Client, 0 min, [Local(DiskFull)]
        "The queue of a client is full or nearly full"
        "Connect or speed up the client, run `dunlin purge CLIENT_ID`, or raise the limit and restart."
    MoreQueuesNearlyFull: Warning, Other, 0 min, [Local(DiskFull)]
        "The queues of more clients are full or nearly full"
        "Look for a common cause, such as the network or a topic with too many messages."
    SubscriberLagging: Warning, Client, 0 min, [Same(QueueNearlyFull)]
        "A connected subscriber falls behind"
        "Restart or speed up the client. `dunlin client CLIENT_ID` shows its queue."
    MoreSubscribersLagging: Warning, Other, 0 min, [Local(MoreQueuesNearlyFull)]
        "More connected subscribers fall behind"
        "Look for a common cause, such as the network or a topic with too many messages."
    ClientFlooding: Info, Client, 15 min, []
        "A client publishes far more than usual"
        "If this is not intended, correct the client, ban it, or limit its rate."
        "See [Rate limits](../guides/rate-limits.md#find-clients-that-send-too-much)."
    ClientThrottled: Info, Client, 15 min, []
        "A client is throttled, because plugins take too long for it"
        "Raise `limits.plugin_time`, simplify the rules, or add CPUs."
    SharedClientId: Info, Client, 15 min, []
        "Several devices use the same client ID"
        "Give each device its own client ID. If there is only one, check why it keeps reconnecting."
    MoreSharedClientIds: Info, Other, 15 min, [Local(SharedClientId)]
        "More client IDs are shared"
        "Check whether devices were cloned from one image or configuration."
}

impl AlarmKind {
    /// All kinds, in the order of the table.
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name of the kind in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the properties of the kind.
    pub fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }

    /// Returns the kind of alarm for the category of a [`ClusterProblem`](crate::cluster::ClusterProblem).
    pub fn of_cluster_problem(category: &str) -> Option<Self> {
        match category {
            "configuration" => Some(Self::ConfigurationRejected),
            "damage" => Some(Self::StoreDamaged),
            "disk" => Some(Self::DiskFull),
            "stall" => Some(Self::DiskStalled),
            "voters" => Some(Self::NodeUnreachable),
            _ => format!("cluster_{category}").parse().ok(),
        }
    }
}

impl Severity {
    /// Returns the value of the label `severity`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Subject {
    /// Returns whether the name identifies clients, so that other clients must not learn it.
    pub fn is_private(self) -> bool {
        matches!(self, Self::Address | Self::Client | Self::Tenant)
    }
}

impl Cause {
    /// Returns the kind of the explaining alarm.
    pub fn kind(self) -> AlarmKind {
        let (Self::Same(kind) | Self::Local(kind) | Self::Any(kind)) = self;
        kind
    }
}

#[cfg(test)]
mod tests {
    use std::{env, fs};

    use super::*;

    const PAGE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/alarms.md"
    );
    const BEGIN: &str =
        "<!-- Generated from broker/settings/api/src/alarm_kind.rs. Don't edit these tables. -->\n";
    const END: &str = "\n<!-- End of the generated tables. -->\n";
    const HEADER: &str =
        "| Kind | Alert | Subject | Meaning and remedy | Explained by |\n|---|---|---|---|---|\n";

    /// Returns the row of a kind in the manual. The `runbook_url` of alerts links to its anchor.
    fn entry(kind: AlarmKind) -> String {
        let name = kind.as_str();
        let row = kind.row();
        let severity = row.severity.as_str();
        let alert = match row.delay.as_secs() / 60 {
            0 => severity.to_owned(),
            minutes => format!("{severity} after {minutes} min"),
        };
        let text = format!("{}. {} {}", row.summary, row.remedy, row.details);
        let causes = row.causes.iter();
        let causes = causes.map(|cause| format!("`{}`", cause.kind().as_str()));
        format!(
            "| <a id=\"{name}\"></a>`{name}` | {alert} | {:?} | {} | {} |\n",
            row.subject,
            text.trim_end(),
            Vec::from_iter(causes).join(", ")
        )
    }

    #[test]
    fn the_manual_is_up_to_date() {
        let page = fs::read_to_string(PAGE).unwrap();
        let (before, rest) = page.split_once(BEGIN).expect("the start of the tables");
        let (_, after) = rest.split_once(END).expect("the end of the tables");
        let mut tables = String::new();
        for kinds in AlarmKind::ALL.chunk_by(|a, b| a.row().section == b.row().section) {
            let section = kinds[0].row().section;
            let entries = String::from_iter(kinds.iter().copied().map(entry));
            tables.extend(["\n## ", section, "\n\n", HEADER, &entries]);
        }
        let expected = format!("{before}{BEGIN}{tables}{END}{after}");
        if env::var_os("REGENERATE").is_some() {
            fs::write(PAGE, expected).unwrap();
        } else {
            let command = "REGENERATE=1 cargo test -p dunlin-api --lib alarm_kind";
            assert!(page == expected, "alarms.md is out of date. Run: {command}");
        }
    }

    #[test]
    fn only_a_critical_alarm_explains_a_critical_one() {
        let is_critical = |kind: AlarmKind| kind.row().severity == Severity::Critical;
        for &kind in AlarmKind::ALL.iter().filter(|kind| is_critical(**kind)) {
            for cause in kind.row().causes {
                assert!(is_critical(cause.kind()), "{cause:?} hides {kind:?}");
            }
        }
    }

    /// Alarms that explained each other would all go without an alert.
    #[test]
    fn causes_form_no_cycle() {
        let mut remaining = AlarmKind::ALL.to_vec();
        while !remaining.is_empty() {
            let is_root = |&kind: &AlarmKind| {
                let mut causes = kind.row().causes.iter().map(|cause| cause.kind());
                causes.all(|cause| cause == kind || !remaining.contains(&cause))
            };
            let Some(root) = remaining.iter().position(is_root) else {
                panic!("a cycle among {remaining:?}");
            };
            remaining.remove(root);
        }
    }
}
