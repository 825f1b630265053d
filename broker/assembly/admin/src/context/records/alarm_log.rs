//! Alarms of one node: problems with the times at which they began and ended.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

/// Maximum number of alarms that are kept for one node.
const MAX_ALARMS: usize = 200;

/// One occurrence of a problem. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    pub kind: String,
    pub subject: String,
    pub title: String,
    pub text: String,
    /// Location of the alarm's details in the dashboard, as path segments: the page, then the item to select on it,
    /// such as `["clients", "sensor-1"]`.
    pub page: Vec<String>,
    pub raised_at: u64,
    /// `None` while the alarm is active.
    pub cleared_at: Option<u64>,
    /// Time of the last check that confirmed or cleared the alarm.
    pub updated_at: u64,
    /// Whether the problem is a node that was stopped on purpose. Each node judges this for its own alarms.
    #[serde(skip)]
    pub is_planned_stop: bool,
    /// Time of the last check that found the subject without room for messages, for kinds that also have milder states.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_at: Option<u64>,
    /// Title and text with which the alarm was raised, once a later check has replaced them. A cleared alarm gets them
    /// back, because its last checks describe the recovery, and not the cause.
    #[serde(skip)]
    pub first_description: Option<(String, String)>,
}

/// Active and cleared alarms of one node.
#[derive(Debug, Default)]
pub struct AlarmLog {
    alarms: Vec<Alarm>,
    /// Problems that the last check has found for the first time. They become alarms if the next check finds them
    /// again.
    unconfirmed: Vec<Alarm>,
    last_check: u64,
}

impl Alarm {
    /// Returns whether the problem still exists.
    pub fn is_active(&self) -> bool {
        self.cleared_at.is_none()
    }

    /// Returns whether both alarms are about the same problem, possibly at different times.
    pub fn has_same_problem(&self, other: &Alarm) -> bool {
        self.kind == other.kind && self.subject == other.subject
    }

    fn is_same_occurrence(&self, other: &Alarm) -> bool {
        self.raised_at == other.raised_at && self.has_same_problem(other)
    }

    fn close(&mut self) {
        self.cleared_at.get_or_insert(self.updated_at);
    }
}

impl AlarmLog {
    /// Returns all alarms, in no particular order.
    pub fn alarms(&self) -> &[Alarm] {
        &self.alarms
    }

    /// Records the problems that a check has found; of their times, only `full_at` counts. An alarm is raised or
    /// cleared when two checks in a row agree, and gets the time of the first of them.
    pub fn update_from_current_problems(&mut self, now: u64, mut found: Vec<Alarm>) {
        let last_check = std::mem::replace(&mut self.last_check, now);
        let confirm = |problem: Alarm, raised_at| Alarm {
            raised_at,
            cleared_at: None,
            updated_at: now,
            ..problem
        };
        for alarm in self.alarms.iter_mut().filter(|alarm| alarm.is_active()) {
            if let Some(problem) = found.iter().find(|it| it.has_same_problem(alarm)) {
                let full_at = problem.full_at.or(alarm.full_at);
                let confirmed = confirm(problem.clone(), alarm.raised_at);
                let earlier = std::mem::replace(alarm, confirmed);
                let description = (earlier.title, earlier.text);
                alarm.first_description = earlier.first_description.or(Some(description));
                alarm.full_at = full_at;
                found.retain(|it| !it.has_same_problem(alarm));
            } else if alarm.updated_at != last_check {
                (alarm.cleared_at, alarm.updated_at) = (Some(last_check), now);
                if let Some(first) = alarm.first_description.take() {
                    (alarm.title, alarm.text) = first;
                }
            }
        }
        let found_before = std::mem::take(&mut self.unconfirmed);
        for problem in first_of_each_kind(found) {
            if !found_before.iter().any(|it| it.has_same_problem(&problem)) {
                self.unconfirmed.push(problem);
                continue;
            }
            self.insert(confirm(problem, last_check));
        }
        self.trim();
    }

    /// Updates a copy of another node's log. `alarms` comes from that node and includes all its active alarms.
    pub fn update_from_owner(&mut self, alarms: Vec<Alarm>) {
        self.close_all();
        alarms.into_iter().for_each(|alarm| self.insert(alarm));
        self.trim();
    }

    /// Adds alarms that this log lacks, from a copy that a node other than the log's owner has kept. That copy may be
    /// outdated, so the alarms count as cleared until the owner reports them as active.
    pub fn restore(&mut self, alarms: Vec<Alarm>) {
        for mut alarm in alarms {
            if !self.alarms.iter().any(|it| it.is_same_occurrence(&alarm)) {
                alarm.close();
                self.alarms.push(alarm);
            }
        }
        self.trim();
    }

    /// Ends all active alarms at the time of their last confirmation, because their node no longer responds.
    pub fn close_all(&mut self) {
        self.alarms.iter_mut().for_each(Alarm::close);
    }

    fn insert(&mut self, alarm: Alarm) {
        self.alarms.retain(|it| !it.is_same_occurrence(&alarm));
        self.alarms.push(alarm);
    }

    /// Removes alarms beyond the limit: the oldest cleared ones of the most frequent kind, so that a problem that keeps
    /// returning doesn't displace the others. If all are active, removes the newest, so that the others keep their alerts.
    fn trim(&mut self) {
        while self.alarms.len() > MAX_ALARMS {
            let mut counts = HashMap::<&str, usize>::new();
            for alarm in &self.alarms {
                *counts.entry(alarm.kind.as_str()).or_default() += 1;
            }
            let rank = |&at: &usize| {
                let alarm = &self.alarms[at];
                let by_age = if alarm.is_active() {
                    alarm.raised_at
                } else {
                    u64::MAX - alarm.raised_at
                };
                (!alarm.is_active(), counts[alarm.kind.as_str()], by_age)
            };
            let least_useful = (0..self.alarms.len()).max_by_key(rank);
            self.alarms.remove(least_useful.unwrap_or(0));
        }
    }
}

/// Returns up to [`MAX_ALARMS`] problems, taking turns between their kinds, so that a frequent kind leaves room for others.
fn first_of_each_kind(problems: Vec<Alarm>) -> impl Iterator<Item = Alarm> {
    let mut counts = HashMap::<String, usize>::new();
    let mut numbered = Vec::new();
    for problem in problems {
        let count = counts.entry(problem.kind.clone()).or_default();
        numbered.push((*count, problem));
        *count += 1;
    }
    numbered.sort_by_key(|(number, _)| *number);
    numbered
        .into_iter()
        .take(MAX_ALARMS)
        .map(|(_, problem)| problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one check per entry, at the times 1, 2 and so on. Each letter is the kind of a problem that it finds.
    fn after_checks(checks: &[&str]) -> AlarmLog {
        let mut log = AlarmLog::default();
        for (now, kinds) in (1..).zip(checks) {
            let problem = |kind: char| Alarm {
                kind: kind.into(),
                ..Alarm::default()
            };
            log.update_from_current_problems(now, kinds.chars().map(problem).collect());
        }
        log
    }

    fn times(log: &AlarmLog) -> Vec<(u64, Option<u64>)> {
        let alarms = log.alarms().iter();
        alarms.map(|it| (it.raised_at, it.cleared_at)).collect()
    }

    #[test]
    fn two_checks_raise_and_clear_an_alarm() {
        assert_eq!(times(&after_checks(&["a", "", "a", ""])), []);
        assert_eq!(
            times(&after_checks(&["aa", "aa", "", "aa", ""])),
            [(1, None)]
        );
        let twice = after_checks(&["a", "a", "", "", "a", "a"]);
        assert_eq!(times(&twice), [(1, Some(3)), (5, None)]);
    }

    #[test]
    fn an_active_alarm_has_its_latest_description_and_a_cleared_one_its_first() {
        let mut log = AlarmLog::default();
        let mut check = |now, found: Option<&str>| {
            let problem = found.map(|text| Alarm {
                title: text.to_uppercase(),
                text: text.into(),
                ..Alarm::default()
            });
            log.update_from_current_problems(now, Vec::from_iter(problem));
            let alarms = log.alarms().iter();
            String::from_iter(alarms.map(|alarm| format!("{}: {}", alarm.title, alarm.text)))
        };
        check(1, Some("crashed"));
        check(2, Some("crashed"));
        check(3, Some("down"));
        assert_eq!(check(4, Some("starting")), "STARTING: starting");
        check(5, None);
        assert_eq!(check(6, None), "CRASHED: crashed");
    }

    #[test]
    fn a_frequent_problem_does_not_displace_others() {
        let frequent = ["b", "b", "", ""].repeat(MAX_ALARMS + 5);
        let log = after_checks(&[&["a", "a"], &frequent[..]].concat());
        assert_eq!(log.alarms().len(), MAX_ALARMS);
        assert_eq!(log.alarms()[0].kind, "a");
    }

    #[test]
    fn too_many_problems_of_one_kind_displace_neither_each_other_nor_another_kind() {
        let problem = |kind: &str, number: usize| Alarm {
            kind: kind.into(),
            subject: number.to_string(),
            ..Alarm::default()
        };
        let mut found = Vec::from_iter((0..3 * MAX_ALARMS).map(|number| problem("a", number)));
        found.push(problem("b", 0));
        let mut log = AlarmLog::default();
        for now in 1..=4 {
            log.update_from_current_problems(now, found.clone());
        }
        assert_eq!(times(&log), [(1, None); MAX_ALARMS]);
        assert!(log.alarms().iter().any(|alarm| alarm.kind == "b"));
    }

    #[test]
    fn only_its_own_node_keeps_an_alarm_active() {
        let active = after_checks(&["a", "a"]).alarms;
        let mut copy = AlarmLog::default();
        copy.restore(active.clone());
        assert_eq!(times(&copy), [(1, Some(2))]);
        copy.update_from_owner(active.clone());
        copy.restore(active);
        assert_eq!(times(&copy), [(1, None)]);
        // The node has restarted and doesn't know the alarm.
        copy.update_from_owner(Vec::new());
        assert_eq!(times(&copy), [(1, Some(2))]);
    }
}
