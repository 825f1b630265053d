//! History of statistics and alarms: this node's record, and copies of the records of all other nodes.
//!
//! Records are kept in memory. The copies preserve a node's history when it fails, and return it after its restart.

mod alarm_log;
mod series;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::alarm_log::{Alarm, AlarmLog};
pub use self::series::{Point, RANGES, Range, Series};

/// Maximum number of copies of other nodes' histories. Beyond it, the copies of former members are removed, oldest
/// first.
const MAX_NODE_HISTORY_COPIES: usize = 64;
/// Number of failed requests in a row after which a node counts as failed.
const MAX_FAILURES: u32 = 2;

/// Histories of the statistics and alarms of all nodes.
#[derive(Debug, Default)]
pub struct Records {
    pub own: Record,
    /// Copies of the other nodes' histories, by node ID, because names need not be unique.
    pub copies: BTreeMap<String, RecordCopy>,
}

/// History of the statistics and alarms of one node.
#[derive(Debug, Default)]
pub struct Record {
    pub series: Series,
    pub alarms: AlarmLog,
}

/// Local copy of another node's history of statistics and alarms.
#[derive(Debug, Default)]
pub struct RecordCopy {
    pub name: String,
    pub record: Record,
    /// Whether the node is a member of the cluster.
    pub is_member: bool,
    /// Whether the node is a failover instance. An instance exits when it is no longer needed, which is not an outage.
    pub is_instance: bool,
    /// Time of the node's last reply, by its own clock.
    pub replied_at: Option<u64>,
    /// Number of failed requests since the last reply.
    failures: u32,
}

/// Records in the format that nodes exchange.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Export {
    /// Time of the export. The next request passes this time to get only newer changes.
    at: u64,
    own: ExportedRecord,
    /// Copies of other nodes' records, by node ID.
    copies: BTreeMap<String, ExportedRecord>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ExportedRecord {
    name: String,
    series: Series,
    alarms: Vec<Alarm>,
}

impl Records {
    /// Exports everything that has changed since `after`. `name` is the name of this node.
    pub fn export(&self, name: &str, now: u64, after: u64, with_copies: bool) -> Export {
        let export = |name: &str, record: &Record| {
            let alarms = record.alarms.alarms().iter();
            let alarms = alarms.filter(|it| it.is_active() || it.updated_at >= after);
            ExportedRecord {
                name: name.to_owned(),
                series: record.series.since(after),
                alarms: alarms.cloned().collect(),
            }
        };
        let copies = self.copies.iter().filter(|_| with_copies);
        let copies = copies.map(|(id, copy)| (id.clone(), export(&copy.name, &copy.record)));
        Export {
            at: now,
            own: export(name, &self.own),
            copies: copies.collect(),
        }
    }

    /// Imports the reply of the node with the ID `from`. `own_id` is the ID of this node.
    pub fn import(&mut self, from: &str, own_id: &str, export: Export) {
        let copy = self.copies.entry(from.to_owned()).or_default();
        (copy.replied_at, copy.failures) = (Some(export.at), 0);
        copy.name = export.own.name;
        copy.record.series.merge(export.own.series);
        copy.record.alarms.update_from_owner(export.own.alarms);
        for (id, exported) in export.copies {
            let record = if id == own_id {
                &mut self.own
            } else {
                let copy = self.copies.entry(id).or_default();
                copy.name = exported.name;
                &mut copy.record
            };
            record.series.merge(exported.series);
            record.alarms.restore(exported.alarms);
        }
    }

    /// Removes old points and surplus copies of other nodes' histories, and clears the alarms of nodes that can no
    /// longer clear them.
    pub fn expire(&mut self, now: u64) {
        self.own.series.expire(now);
        for copy in self.copies.values_mut() {
            copy.record.series.expire(now);
            if !copy.is_member || copy.has_failed() {
                copy.record.alarms.close_all();
            }
        }
        while self.copies.len() > MAX_NODE_HISTORY_COPIES {
            let former = self.copies.iter().filter(|(_, copy)| !copy.is_member);
            let oldest = former.min_by_key(|(_, copy)| copy.record.series.last_sample_ms(now));
            let Some(id) = oldest.map(|(id, _)| id.clone()) else {
                break;
            };
            self.copies.remove(&id);
        }
    }

    /// Returns the names of the cluster members whose history on this node isn't up to date.
    pub fn missing(&self) -> Vec<String> {
        let copies = self.copies.values();
        let missing = copies.filter(|it| it.is_member && !it.is_instance && !it.is_current());
        let mut names: Vec<_> = missing.map(|copy| copy.name.clone()).collect();
        names.sort_unstable();
        names
    }
}

impl RecordCopy {
    /// Records that the node didn't reply to a request.
    pub fn count_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Returns whether the node is a member and has replied to the last request.
    pub fn is_current(&self) -> bool {
        self.is_member && self.failures == 0 && self.replied_at.is_some()
    }

    /// Returns whether the other node counts as failed, because several requests for its history have failed in a row.
    pub fn has_failed(&self) -> bool {
        self.failures >= MAX_FAILURES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_history() -> Records {
        let mut records = Records::default();
        let sample = Point {
            samples: 1,
            received: 2.0,
            sent: 3.0,
            clients: 4.0,
            timed: 1,
            p50_ms: 0.5,
            p99_ms: 6.0,
        };
        records.own.series.add(61_000, sample);
        let problem = Alarm {
            kind: "disk_full".into(),
            subject: "a".into(),
            title: "Disk full".into(),
            text: "Free some space.".into(),
            page: vec!["settings".into()],
            ..Alarm::default()
        };
        for now in [58_000, 61_000] {
            records
                .own
                .alarms
                .update_from_current_problems(now, vec![problem.clone()]);
        }
        records
    }

    #[test]
    fn the_format_between_nodes_is_stable() {
        let point = r#"{"samples":1,"received":2.0,"sent":3.0,"clients":4.0,"timed":1,"p50_ms":0.5,"p99_ms":6.0}"#;
        let text = concat!(
            r#"{"at":62000,"own":{"name":"a","series":{"1h":{"6":P},"24h":{"0":P},"5m":{"61":P},"6h":{"1":P}},"#,
            r#""alarms":[{"kind":"disk_full","subject":"a","title":"Disk full","text":"Free some space.","#,
            r#""page":["settings"],"raised_at":58000,"cleared_at":null,"updated_at":61000}]},"copies":{}}"#
        );
        let text = text.replace('P', point);
        let export = with_history().export("a", 62_000, 0, true);
        assert_eq!(serde_json::to_string(&export).expect("JSON"), text);
        assert_eq!(serde_json::from_str::<Export>(&text).expect("JSON"), export);
    }

    #[test]
    fn a_restarted_node_gets_its_history_back() {
        let (before, mut other) = (with_history(), Records::default());
        other.import("1", "2", before.export("a", 62_000, 0, true));
        let mut restarted = Records::default();
        restarted.import("2", "1", other.export("b", 70_000, 0, true));
        assert_eq!(restarted.own.series, before.own.series);
        assert_eq!(restarted.own.alarms.alarms()[0].cleared_at, Some(61_000));
    }
}
