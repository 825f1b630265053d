//! `alarms`: active and cleared alarms of all nodes.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::history::{self as api, ALARM_STATE, AlarmSummary, Alarms};

use crate::call::Call;
use crate::context::records::{Alarm, Records};
use crate::http::reply::Answer;

/// Alarm of the whole broker, with the names of the nodes that have reported it.
#[derive(Clone, Debug)]
pub struct MergedAlarm {
    pub alarm: Alarm,
    pub nodes: BTreeSet<String>,
}

impl MergedAlarm {
    /// Returns the alarm in the format of `$SYS`, which clients may be allowed to read. It has no client IDs and addresses,
    /// and no text, which may quote files and errors.
    pub fn summary(&self) -> AlarmSummary {
        let mut value = self.common_fields();
        let title = match self.alarm.kind.parse::<AlarmKind>().map(AlarmKind::row) {
            Ok(row) if row.subject.is_private() => row.summary,
            Ok(_) => return value,
            // A kind of a later release may be about a client.
            Err(_) => self.alarm.kind.as_str(),
        };
        (value.subject, value.title) = ("".into(), title.into());
        value
    }

    fn common_fields(&self) -> AlarmSummary {
        AlarmSummary {
            kind: self.alarm.kind.clone(),
            subject: self.alarm.subject.clone(),
            title: self.alarm.title.clone(),
            nodes: self.nodes.iter().cloned().collect(),
            raised_at: self.alarm.raised_at,
            cleared_at: self.alarm.cleared_at,
        }
    }
}

/// Returns the alarms of all nodes: active ones first, then the newest first. Alarms that several nodes have for one
/// problem at the same time become one. Once that is cleared, it has the description of the earliest, which is the closest
/// to the cause. `own_name` is the name of this node.
pub fn merged(records: &Records, own_name: &str) -> Vec<MergedAlarm> {
    let copies = records.copies.values().map(|it| (&*it.name, &it.record));
    let mut alarms = Vec::new();
    for (node, record) in copies.chain([(own_name, &records.own)]) {
        alarms.extend(record.alarms.alarms().iter().map(|alarm| (node, alarm)));
    }
    alarms.sort_by_key(|&(_, alarm)| (&alarm.kind, &alarm.subject, alarm.raised_at));
    let end = |alarm: &Alarm| alarm.cleared_at.unwrap_or(u64::MAX);
    let mut merged = Vec::<MergedAlarm>::new();
    for (node, alarm) in alarms {
        match merged.last_mut() {
            Some(last)
                if last.alarm.has_same_problem(alarm) && alarm.raised_at <= end(&last.alarm) =>
            {
                if alarm.is_active() && !last.alarm.is_active() {
                    last.alarm = Alarm {
                        raised_at: last.alarm.raised_at,
                        ..alarm.clone()
                    };
                } else if end(alarm) > end(&last.alarm) {
                    last.alarm.cleared_at = alarm.cleared_at;
                }
                last.nodes.insert(node.to_owned());
            }
            _ => merged.push(MergedAlarm {
                alarm: alarm.clone(),
                nodes: [node.to_owned()].into(),
            }),
        }
    }
    merged.sort_by_key(|it| (!it.alarm.is_active(), Reverse(it.alarm.raised_at)));
    merged
}

pub async fn list(call: &Call) -> Answer<Alarms> {
    let records = call.admin.live_stats.records.borrow();
    let mut alarms = merged(&records, &call.admin.name);
    if let Some(state) = call.text(ALARM_STATE.name) {
        alarms.retain(|it| it.alarm.is_active() == (state == "active"));
    }
    let total = alarms.len();
    let shown = alarms.into_iter().take(call.limit()).map(|it| api::Alarm {
        summary: it.common_fields(),
        text: it.alarm.text,
        page: it.alarm.page,
    });
    Ok(Alarms {
        alarms: shown.collect(),
        total,
        missing: records.missing(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_name_no_clients() {
        for (kind, is_named) in [
            ("disk_full", true),
            ("client_throttled", false),
            ("later", false),
        ] {
            let alarm = Alarm {
                kind: kind.into(),
                subject: "pump-7".into(),
                title: "About pump-7".into(),
                ..Alarm::default()
            };
            let nodes = BTreeSet::new();
            let summary = MergedAlarm { alarm, nodes }.summary();
            assert_eq!(
                format!("{summary:?}").contains("pump-7"),
                is_named,
                "{kind}"
            );
        }
    }

    #[test]
    fn a_cleared_alarm_has_the_text_of_the_node_that_raised_it_first() {
        let alarm = |text: &str, raised_at, cleared_at| Alarm {
            text: text.into(),
            raised_at,
            cleared_at,
            ..Alarm::default()
        };
        for (cleared_at, expected) in [(None, "starting"), (Some(25), "crashed")] {
            let mut records = Records::default();
            let early = alarm("crashed", 10, Some(20));
            records.own.alarms.update_from_owner(vec![early]);
            let late = alarm("starting", 18, cleared_at);
            let copy = records.copies.entry("2".into()).or_default();
            copy.record.alarms.update_from_owner(vec![late]);
            let found = merged(&records, "a").remove(0).alarm;
            assert_eq!(found, alarm(expected, 10, cleared_at));
        }
    }

    #[test]
    fn overlapping_alarms_of_several_nodes_become_one() {
        let alarm = |subject: &str, raised_at, cleared_at| Alarm {
            subject: subject.into(),
            raised_at,
            cleared_at,
            ..Alarm::default()
        };
        let mut records = Records::default();
        let own = vec![alarm("x", 10, Some(20)), alarm("x", 40, Some(50))];
        records.own.alarms.update_from_owner(own);
        let copy = records.copies.entry("2".into()).or_default();
        copy.name = "b".into();
        let other = vec![alarm("x", 12, Some(25)), alarm("y", 5, None)];
        copy.record.alarms.update_from_owner(other);
        let found: Vec<_> = merged(&records, "a")
            .into_iter()
            .map(|it| (it.alarm, Vec::from_iter(it.nodes).concat()))
            .collect();
        let expected = [
            (alarm("y", 5, None), "b".to_owned()),
            (alarm("x", 40, Some(50)), "a".to_owned()),
            (alarm("x", 10, Some(25)), "ab".to_owned()),
        ];
        assert_eq!(found, expected);
    }
}
