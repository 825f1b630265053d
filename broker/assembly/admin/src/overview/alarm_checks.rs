//! Raises and clears alarms, also while no dashboard is open, and publishes them below `$SYS/broker/alarms/`.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use dunlin_api::overview::Problem;
use dunlin_codec::Qos;
use dunlin_router::Publication;
use dunlin_text::timestamps::unix_millis;
use dunlin_topic::TopicName;
use serde_json::{Value, json};

use super::alarms::{MergedAlarm, merged};
use super::lag::measure::LagMeter;
use super::{census, problems};
use crate::context::Admin;
use crate::context::records::Alarm;
use crate::forecast;

/// Interval between checks for problems.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of characters in the subject or title of an alarm. Client IDs can have up to 65,535 bytes.
const MAX_NAME_CHARS: usize = 256;
/// Maximum number of characters in the text of an alarm.
const MAX_TEXT_CHARS: usize = 1000;

/// Checks for problems and publishes the alarms of all nodes. Never returns.
pub async fn run(admin: Rc<Admin>) {
    tokio::join!(census::run(&admin), check_periodically(&admin));
}

async fn check_periodically(admin: &Admin) {
    let records = &admin.live_stats.records;
    let mut topics = AlarmTopics::default();
    let mut lag_meter = LagMeter::default();
    loop {
        if !admin.config.running().current.config.sys.interval.is_zero() {
            let alarms = merged(&records.borrow(), &admin.name);
            topics.update(&alarms, |topic, retain, payload| {
                publish(admin, topic, retain, payload)
            });
        }
        forecast::sample_disk(admin);
        admin.router.ticks().sleep_at_most(CHECK_INTERVAL).await;
        let candidates = census::current(admin).busiest_and_nearly_full_sessions();
        lag_meter.measure(admin).await;
        let found = problems::current(admin, &candidates).await;
        let now = unix_millis(SystemTime::now());
        let found = Vec::from_iter(found.into_iter().map(|problem| to_alarm(problem, now)));
        records
            .borrow_mut()
            .own
            .alarms
            .update_from_current_problems(now, found);
    }
}

/// State of the alarms as last published below `$SYS/broker/alarms/` on this node.
#[derive(Default)]
struct AlarmTopics {
    /// Alarms whose activation was published, but not yet their deactivation.
    activated: Vec<MergedAlarm>,
    /// Retained list of active alarms.
    retained: Value,
}

impl AlarmTopics {
    /// Publishes the changes since the last call. `publish` gets the last topic level, the RETAIN flag and the payload.
    /// If it returns false, the next call tries again.
    fn update(
        &mut self,
        alarms: &[MergedAlarm],
        mut publish: impl FnMut(&str, bool, &Value) -> bool,
    ) {
        self.activated.retain(|known| {
            // Active alarms come first, followed by the most recent one.
            let latest = alarms
                .iter()
                .find(|it| it.alarm.has_same_problem(&known.alarm));
            if latest.is_some_and(|it| it.alarm.is_active()) {
                return true;
            }
            let mut cleared = latest.unwrap_or(known).clone();
            cleared
                .alarm
                .cleared_at
                .get_or_insert(cleared.alarm.updated_at);
            !publish("deactivate", false, &json!(cleared.summary()))
        });
        let active = alarms.iter().filter(|it| it.alarm.is_active());
        for new in active.clone() {
            let is_known = self
                .activated
                .iter()
                .any(|it| it.alarm.has_same_problem(&new.alarm));
            if !is_known && publish("activate", false, &json!(new.summary())) {
                self.activated.push(new.clone());
            }
        }
        let list = json!(active.map(MergedAlarm::summary).collect::<Vec<_>>());
        if list != self.retained && publish("active", true, &list) {
            self.retained = list;
        }
    }
}

/// Publishes a message below `$SYS/broker/alarms/`. Returns false if it must be stored but the store is busy.
fn publish(admin: &Admin, level: &str, retain: bool, payload: &Value) -> bool {
    let (topic, payload) = (format!("$SYS/broker/alarms/{level}"), payload.to_string());
    let topic = TopicName::new(&topic).expect("the levels are constants without wildcards");
    let message = Publication::from_server(topic, Qos::ExactlyOnce, retain, payload.as_bytes());
    let mut dispatch = admin.dispatch.borrow_mut();
    let is_published = dispatch.publish(message).is_ok();
    dispatch.flush();
    is_published
}

fn to_alarm(problem: Problem, now: u64) -> Alarm {
    let cut = |text: &str, chars| text.chars().take(chars).collect();
    let page = problem.page.into_iter();
    Alarm {
        kind: problem.kind.unwrap_or_default(),
        subject: cut(&problem.subject.unwrap_or_default(), MAX_NAME_CHARS),
        title: cut(&problem.title, MAX_NAME_CHARS),
        text: cut(&problem.text, MAX_TEXT_CHARS),
        page: page.take_while(|it| it.len() <= MAX_NAME_CHARS).collect(),
        is_planned_stop: problem.planned_stop == Some(true),
        full_at: (problem.full == Some(true)).then_some(now),
        ..Alarm::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_published_once_and_retried_if_that_fails() {
        let mut topics = AlarmTopics::default();
        let mut update = |cleared_at, succeeds| {
            let alarm = Alarm {
                cleared_at,
                ..Alarm::default()
            };
            let nodes = ["a".to_owned()].into();
            let mut levels = Vec::new();
            topics.update(&[MergedAlarm { alarm, nodes }], |level, _, _| {
                levels.push(level.to_owned());
                succeeds
            });
            levels.join(" ")
        };
        for (cleared_at, expected) in [(None, "activate active"), (Some(1), "deactivate active")] {
            assert_eq!(update(cleared_at, false), expected);
            assert_eq!(update(cleared_at, true), expected);
            assert_eq!(update(cleared_at, true), "");
        }
    }
}
