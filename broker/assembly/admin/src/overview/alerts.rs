//! Selects the alarms that deserve an alert: those that have lasted long enough, and that no other alarm explains.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_api::alarm_kind::{AlarmKind, Cause, Severity, Subject};

use crate::context::records::{Alarm, Records};

/// Maximum number of alerts of one kind from one process.
const MAX_PER_KIND: usize = 10;
/// Time for which a node that was stopped on purpose may be away.
const MAX_PLANNED_STOP: Duration = Duration::from_mins(5);
/// Time by which an alarm can precede its cause, because not all failures are noticed equally fast.
const MAX_LEAD: Duration = Duration::from_secs(30);
/// Time after the end of a cause in which its consequences can still begin.
const MAX_LAG: Duration = Duration::from_secs(10);
/// Time that an alarm needs to become a firing alert. A cause that ends earlier, perhaps again and again, hides nothing
/// afterwards.
const TIME_TO_FIRE: Duration = Duration::from_secs(30);
/// Time that consequences get to end after their cause. Some alarms last for two minutes after their last event.
const RECOVERY_TIME: Duration = Duration::from_secs(150);
/// Time that critical consequences get to end after their cause.
const CRITICAL_RECOVERY_TIME: Duration = Duration::from_mins(1);
/// Time that the alarms for refused and dropped messages get to end once there is room. They last for another minute.
const ROOM_RECOVERY_TIME: Duration = Duration::from_secs(75);

/// Alarm of a known kind.
#[derive(Clone, Copy)]
struct Known<'a> {
    kind: AlarmKind,
    alarm: &'a Alarm,
    /// Whether this process has raised the alarm.
    is_own: bool,
}

/// Returns the kinds and subjects of the alarms of this process that deserve an alert, the oldest first.
pub fn select(records: &Records) -> Vec<(AlarmKind, &str)> {
    let copies = records.copies.values();
    let others = copies.flat_map(|copy| copy.record.alarms.alarms());
    // The copy of an alarm also counts as cleared if its node has failed, which is no recovery.
    let others = others.filter(|alarm| alarm.is_active());
    let mut own = Vec::from_iter(known(records.own.alarms.alarms().iter(), true));
    own.sort_by_key(Known::order);

    let mut by_kind = BTreeMap::<_, Vec<_>>::new();
    for alarm in own.iter().copied().chain(known(others, false)) {
        by_kind.entry(alarm.kind).or_default().push(alarm);
    }
    let is_explained = |effect: Known<'_>| {
        let causes = effect.kind.row().causes.iter().copied();
        // A failover instance shares the disk, the memory and the configuration of its node.
        let mut causes = causes.chain([Cause::Same(effect.kind)]);
        causes.any(|cause| {
            let mut candidates = by_kind.get(&cause.kind()).into_iter().flatten();
            candidates.any(|candidate| candidate.explains(effect, cause))
        })
    };

    let mut counts = BTreeMap::<_, usize>::new();
    let mut selected = Vec::new();
    for alarm in own.into_iter().filter(Known::is_due) {
        let count = counts.entry(alarm.kind).or_default();
        if *count < MAX_PER_KIND && !is_explained(alarm) {
            *count += 1;
            selected.push((alarm.kind, alarm.alarm.subject.as_str()));
        }
    }
    selected
}

/// Leaves out the alarms whose kinds only other releases have.
fn known<'a>(
    alarms: impl Iterator<Item = &'a Alarm>,
    is_own: bool,
) -> impl Iterator<Item = Known<'a>> {
    alarms.filter_map(move |alarm| {
        Some(Known {
            kind: alarm.kind.parse().ok()?,
            alarm,
            is_own,
        })
    })
}

impl<'a> Known<'a> {
    /// Returns a key by which all nodes sort alarms alike, the oldest first.
    fn order(&self) -> (u64, &'a str) {
        (self.alarm.raised_at, self.alarm.subject.as_str())
    }

    fn duration(&self) -> Duration {
        let end = self.alarm.cleared_at.unwrap_or(self.alarm.updated_at);
        elapsed(self.alarm.raised_at, end)
    }

    fn is_due(&self) -> bool {
        let delay = if self.alarm.is_planned_stop {
            MAX_PLANNED_STOP
        } else {
            self.kind.row().delay
        };
        self.alarm.is_active() && self.duration() >= delay
    }

    /// Returns whether this alarm, which has the kind of `cause`, explains the active alarm `effect`.
    fn explains(&self, effect: Known<'_>, cause: Cause) -> bool {
        if !self.is_in_force_for(effect) || self.is_too_mild_for(effect) {
            return false;
        }
        let subject = &self.alarm.subject;
        let is_same = *subject == effect.alarm.subject;
        let is_parent = effect.kind.row().subject == Subject::Node
            && is_instance_on(&effect.alarm.subject, subject);
        let is_own_kind = self.kind == effect.kind;
        match cause {
            Cause::Any(_) if is_own_kind => !is_same && self.order() < effect.order(),
            // If the oldest alarm of the kind is that of an instance, its node must not explain it in turn.
            Cause::Same(kind) if is_own_kind => {
                is_parent && !kind.row().causes.contains(&Cause::Any(kind))
            }
            Cause::Same(_) => is_same || is_parent,
            Cause::Local(_) => self.is_own && self.may_explain_other_subject(effect),
            Cause::Any(_) => self.may_explain_other_subject(effect),
        }
    }

    /// Returns whether this alarm has lasted long enough, and is active or has ended recently enough to explain `effect`.
    fn is_in_force_for(&self, effect: Known<'_>) -> bool {
        if self.duration() < self.kind.row().delay {
            return false;
        }
        let Some(cleared_at) = self.alarm.cleared_at else {
            return true;
        };
        let recovery_time = if effect.is_critical() {
            CRITICAL_RECOVERY_TIME
        } else {
            RECOVERY_TIME
        };
        self.duration() >= TIME_TO_FIRE
            && elapsed(cleared_at, effect.alarm.raised_at) <= MAX_LAG
            && elapsed(cleared_at, effect.alarm.updated_at) < recovery_time
    }

    /// Returns whether `effect` is about lost messages, while the subject of this alarm has room for them.
    fn is_too_mild_for(&self, effect: Known<'_>) -> bool {
        let is_loss = matches!(
            effect.kind,
            AlarmKind::MessagesRefused | AlarmKind::MessagesDropped
        );
        let can_have_room = matches!(
            self.kind,
            AlarmKind::QueueNearlyFull | AlarmKind::BacklogSpaceLow | AlarmKind::TenantQuotaReached
        );
        let is_recent = |full_at| elapsed(full_at, effect.alarm.updated_at) < ROOM_RECOVERY_TIME;
        is_loss && can_have_room && !self.alarm.full_at.is_some_and(is_recent)
    }

    fn may_explain_other_subject(&self, effect: Known<'_>) -> bool {
        // The cluster must keep serving during a planned stop, and once it has survived the failure of a node.
        let is_survived = self.kind == AlarmKind::NodeUnreachable
            && elapsed(self.alarm.raised_at, effect.alarm.raised_at) > MAX_LEAD;
        if (self.alarm.is_planned_stop || is_survived) && effect.is_critical() {
            return false;
        }
        elapsed(effect.alarm.raised_at, self.alarm.raised_at) <= MAX_LEAD
    }

    fn is_critical(&self) -> bool {
        self.kind.row().severity == Severity::Critical
    }
}

/// Returns whether `name` is that of a failover instance on `node`. Alarms have only names, and no IDs.
fn is_instance_on(name: &str, node: &str) -> bool {
    name.strip_suffix(node)
        .is_some_and(|start| start.ends_with(" beside "))
}

/// Returns the time between two timestamps in milliseconds, or zero if `end` is earlier.
fn elapsed(start: u64, end: u64) -> Duration {
    Duration::from_millis(end.saturating_sub(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Time of the last check, in milliseconds.
    const NOW: u64 = 10_000_000;
    /// Age in seconds at which all kinds in these tests are due.
    const LONG: u64 = 1000;
    const NOTHING: [&str; 0] = [];

    /// Creates an active alarm from "KIND SUBJECT" and its age in seconds.
    fn alarm(text: &str, age: u64) -> Alarm {
        let (kind, subject) = text.split_once(' ').expect("a kind and a subject");
        assert!(kind.parse::<AlarmKind>().is_ok(), "{kind}");
        Alarm {
            kind: kind.into(),
            subject: subject.into(),
            raised_at: NOW - age * 1000,
            updated_at: NOW,
            ..Alarm::default()
        }
    }

    fn cleared(text: &str, age: u64, seconds_ago: u64) -> Alarm {
        Alarm {
            cleared_at: Some(NOW - seconds_ago * 1000),
            ..alarm(text, age)
        }
    }

    fn planned(text: &str, age: u64) -> Alarm {
        Alarm {
            is_planned_stop: true,
            ..alarm(text, age)
        }
    }

    /// Returns the alerts of a node, given its own alarms and those of another node.
    fn alerts(own: &[Alarm], other: &[Alarm]) -> Vec<String> {
        let mut records = Records::default();
        records.own.alarms.update_from_owner(own.to_vec());
        let copy = records.copies.entry("2".into()).or_default();
        copy.record.alarms.update_from_owner(other.to_vec());
        let selected = select(&records).into_iter();
        selected
            .map(|(kind, subject)| format!("{} {subject}", kind.as_str()))
            .collect()
    }

    #[test]
    fn one_failure_gives_one_alert() {
        // The first alarm of each failure is the one with the alert.
        let failures: [&[&str]; 10] = [
            &[
                "node_unreachable c",
                "node_unreachable b beside c",
                "cluster_leader leader",
                "cluster_replica the store of a",
                "copies_missing a",
                "node_queue_lagging c",
            ],
            &[
                "cluster_sessions c",
                "node_unreachable c",
                "copies_missing a",
                "node_queue_lagging c",
            ],
            &[
                "majority_lost b, c",
                "node_unreachable b",
                "node_unreachable c",
                "cluster_leader leader",
                "cluster_sessions b",
                "work_queue_no_workers jobs",
            ],
            &[
                "disk_full a",
                "disk_full c beside a",
                "backlog_space_low a",
                "cluster_replica the store of b",
                "audit_failing a",
                "backup_failed a",
                "messages_dropped a",
            ],
            &[
                "bridge_disconnected archive",
                "bridge_lagging archive",
                "bridge_queue_nearly_full archive",
                "bridge_queue_full archive",
                "plugin_failing archive",
                "messages_refused a",
            ],
            &[
                "login_unavailable directory",
                "most_logins_fail a",
                "login_failures 192.0.2.1",
                "more_login_failures ",
            ],
            &["login_unavailable directory", "more_login_failures "],
            &["plugin_failing auth", "login_unavailable auth"],
            &["store_damaged a", "store_damaged b", "disk_unreliable b"],
            &["queue_nearly_full billing", "subscriber_lagging billing"],
        ];
        for failure in failures {
            let own = Vec::from_iter(failure.iter().map(|text| alarm(text, LONG)));
            assert_eq!(alerts(&own, &[]), [failure[0]]);
        }
    }

    #[test]
    fn unrelated_failures_keep_their_alerts() {
        for (cause, other) in [
            ("node_unreachable c", "bridge_disconnected archive"),
            ("node_unreachable c", "node_unreachable b"),
            ("node_unreachable c", "node_queue_lagging b"),
            ("node_unreachable c", "cluster_leader leader"),
            ("node_unreachable c", "messages_refused a"),
            ("node_unreachable c", "messages_dropped a"),
            ("plugin_failing transform", "most_logins_fail a"),
            ("copies_missing a", "cluster_replica the store of b"),
            ("bridge_disconnected archive", "bridge_queue_full cloud"),
            ("queue_nearly_full x", "queue_nearly_full pump beside x"),
        ] {
            let own = [alarm(cause, LONG), alarm(other, LONG - 60)];
            assert_eq!(alerts(&own, &[]), [cause, other]);
        }
        let earlier = [
            alarm("bridge_disconnected archive", 200),
            alarm("majority_lost b, c", 100),
        ];
        assert_eq!(alerts(&earlier, &[]).len(), 2);
    }

    #[test]
    fn only_what_is_full_explains_lost_messages() {
        for cause in [
            "queue_nearly_full x",
            "backlog_space_low a",
            "tenant_quota_reached t",
        ] {
            for effect in ["messages_refused a", "messages_dropped a"] {
                let is_hidden = |mut cause: Alarm, full_seconds_ago: Option<u64>| {
                    cause.full_at = full_seconds_ago.map(|seconds| NOW - seconds * 1000);
                    let found = alerts(&[cause, alarm(effect, 500)], &[]);
                    !found.iter().any(|alert| alert == effect)
                };
                assert!(!is_hidden(alarm(cause, LONG), None));
                assert!(!is_hidden(cleared(cause, LONG, 5), None));
                assert!(is_hidden(alarm(cause, LONG), Some(0)));
                assert!(is_hidden(cleared(cause, LONG, 74), Some(74)));
                assert!(!is_hidden(alarm(cause, LONG), Some(75)));
            }
        }
    }

    #[test]
    fn an_abandoned_session_that_stays_full_has_two_alerts() {
        let full = |text| Alarm {
            full_at: Some(NOW),
            ..alarm(text, LONG)
        };
        let expected = ["backlog_space_low a", "queue_nearly_full retired"];
        let own = [
            full(expected[0]),
            full(expected[1]),
            alarm("messages_refused a", 500),
        ];
        assert_eq!(alerts(&own, &[]), expected);
        assert_eq!(alerts(&[alarm("messages_refused b", 500)], &own), NOTHING);
    }

    #[test]
    fn only_some_causes_apply_across_nodes() {
        let own = [alarm("copies_missing a", 90)];
        assert_eq!(alerts(&own, &[alarm("disk_full b", 100)]), NOTHING);
        let own = [alarm("node_unreachable b", 90)];
        assert_eq!(alerts(&own, &own), ["node_unreachable b"]);
        let isolated = [alarm("majority_lost a, c", 100)];
        assert_eq!(alerts(&own, &isolated), ["node_unreachable b"]);
        let of_failed_node = [cleared("disk_stalled b", 200, 5)];
        assert_eq!(alerts(&own, &of_failed_node), ["node_unreachable b"]);
    }

    #[test]
    fn only_the_first_node_alerts_for_a_failure_that_all_nodes_have() {
        for (name, second) in [
            ("settings_failed b", "settings_failed a"),
            ("settings_failed c beside a", "settings_failed a"),
            ("configuration_rejected b", "configuration_rejected a"),
            ("store_damaged b", "store_damaged a"),
        ] {
            let first = [alarm(name, 100)];
            let second = [alarm(second, 90)];
            assert_eq!(alerts(&first, &second), [name]);
            assert_eq!(alerts(&second, &first), NOTHING);
        }
    }

    #[test]
    fn a_planned_stop_and_its_consequences_wait_for_five_minutes() {
        let after = |age| {
            let own = [
                planned("node_unreachable c", age),
                alarm("copies_missing a", age),
                alarm("node_queue_lagging c", age),
            ];
            alerts(&own, &[])
        };
        assert_eq!(after(299), NOTHING);
        assert_eq!(after(300), ["node_unreachable c"]);
        let without_replica = |age| {
            let own = ["node_unreachable c", "cluster_sessions c"].map(|text| planned(text, age));
            alerts(&own, &[])
        };
        assert_eq!(without_replica(299), NOTHING);
        assert_eq!(without_replica(300), ["cluster_sessions c"]);
        let outage = [
            planned("node_unreachable c", 40),
            alarm("cluster_leader leader", 40),
        ];
        assert_eq!(alerts(&outage, &[]), ["cluster_leader leader"]);
    }

    #[test]
    fn an_alarm_that_is_not_due_has_no_alert_and_hides_none() {
        let after = |age| {
            let own = [alarm("memory_low a", age), alarm("clients_refused a", 10)];
            alerts(&own, &[])
        };
        assert_eq!(after(299), ["clients_refused a"]);
        assert_eq!(after(300), ["memory_low a"]);
    }

    #[test]
    fn consequences_get_time_to_end_after_their_cause() {
        let is_hidden = |cause_age, cleared_ago, effect: &str, effect_age| {
            let cause = cleared("bridge_disconnected x", cause_age, cleared_ago);
            alerts(&[cause, alarm(effect, effect_age)], &[]).is_empty()
        };
        assert!(is_hidden(LONG, 149, "bridge_lagging x", 500));
        assert!(!is_hidden(LONG, 150, "bridge_lagging x", 500));
        assert!(is_hidden(LONG, 59, "bridge_queue_full x", 500));
        assert!(!is_hidden(LONG, 60, "bridge_queue_full x", 500));
        assert!(
            !is_hidden(LONG, 50, "bridge_lagging x", 20),
            "a new failure"
        );
        assert!(!is_hidden(20, 10, "bridge_lagging x", 500), "a brief cause");
    }

    #[test]
    fn each_kind_has_a_bounded_number_of_alerts_that_does_not_change_with_new_alarms() {
        let lagging = |age| alarm(&format!("work_queue_lagging q{age}"), age);
        let mut own = Vec::from_iter((1..=100).map(lagging));
        own.push(alarm("disk_full a", 0));
        let found = alerts(&own, &[]);
        assert_eq!(found.len(), MAX_PER_KIND + 1);
        assert_eq!(found[0], "work_queue_lagging q100");
        assert_eq!(found[MAX_PER_KIND], "disk_full a");
    }

    #[test]
    fn each_kind_alerts_on_its_own_and_unknown_kinds_are_ignored() {
        let unknown = [Alarm {
            kind: "of_a_later_release".into(),
            ..Alarm::default()
        }];
        for kind in AlarmKind::ALL {
            let text = format!("{} x", kind.as_str());
            assert_eq!(alerts(&[alarm(&text, 3600)], &unknown), [text]);
        }
    }
}
