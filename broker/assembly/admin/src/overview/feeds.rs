//! Problems of declared queues and streams.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_codec::Qos;
use dunlin_queues::{FeedKind, FeedStatus, QueueSettings, Settings};
use dunlin_reconciler::partitions;
use dunlin_router::admission::{Shortage, Verdict};
use dunlin_router::shell_arguments;
use dunlin_text::display::{capitalize, format_thousands};

use super::counters;
use super::lag::PARTIAL_NOTE;
use crate::context::Admin;
use crate::feed_state::{self, limit_of_queue, oldest_age_seconds};
use crate::{forecast, verdicts};

/// Age of the oldest message above which a queue without consumers is reported. Longer than a restart of the consumers.
const MIN_UNATTENDED_SECONDS: u64 = 60;

/// Returns the problems of the queues and streams on this node.
pub async fn current(admin: &Admin) -> Vec<Problem> {
    let hosted = feed_state::statuses_on_this_node(admin, |_| true).await;
    let catalog = admin.feeds.feeds.catalog();
    if !catalog.is_empty() && !admin.router.supports_feeds() {
        let text = "They take no messages on this node until it has store = \"disk\".";
        let title = "Queues and streams cannot start";
        return vec![Problem::new(
            AlarmKind::QueuesUnsupported,
            &admin.name,
            title,
            text,
            &["cluster"],
        )];
    }
    let mut problems = partition_problems(admin);
    let is_same_feed = |one: &FeedStatus, other: &FeedStatus| {
        one.id.whole() == other.id.whole() && one.id.partitioning() == other.id.partitioning()
    };
    for partitions in hosted.chunk_by(is_same_feed) {
        problems.extend(problems_of_queue_or_stream(admin, partitions));
    }
    problems
}

fn partition_problems(admin: &Admin) -> Vec<Problem> {
    let running = admin.config.running();
    let config = &running.current.config;
    let mut problems = Vec::new();
    for change in partitions::refused_changes(config, &admin.router) {
        let title = format!(
            "{} \"{}\" keeps its partitions",
            capitalize(change.kind),
            change.name
        );
        let text = capitalize(&format!("{change}."));
        problems.push(Problem::new(
            AlarmKind::PartitionsUnchanged,
            &change.name,
            title,
            text,
            &["settings"],
        ));
    }
    problems
}

/// Returns the problems of one queue or stream, given the states of its partitions on this node.
fn problems_of_queue_or_stream(admin: &Admin, partitions: &[FeedStatus]) -> Vec<Problem> {
    let Some(status) = partitions.iter().cloned().reduce(FeedStatus::merge) else {
        return Vec::new();
    };
    let is_partial = partitions.len() < usize::from(partitions[0].id.partitioning().count());
    // This saves a second request to the host of each queue.
    super::lag::measure::measure_queue(admin, &status, is_partial);
    let definition = admin.feeds.feeds.definition_of(&partitions[0].id);
    let mut problems = match definition.as_ref().map(|definition| &definition.settings) {
        Some(Settings::Queue(settings)) => {
            let verdict = partitions.iter().find_map(|partition| {
                let session = admin.router.session(&partition.id.client_id())?;
                admin
                    .router
                    .outcome_if_queue_is_full(&session, Qos::AtLeastOnce)
            });
            queue_problems(&status, settings, verdict)
        }
        Some(Settings::Stream(_)) => Vec::from_iter(counters::of_stream(admin, &status)),
        None => problem_if_undeclared_with_messages(&status)
            .into_iter()
            .collect(),
    };
    if is_partial {
        // The text of a blocked queue has no numbers.
        let blocked = Some(AlarmKind::WorkQueueBlocked.as_str());
        for problem in problems
            .iter_mut()
            .filter(|problem| problem.kind.as_deref() != blocked)
        {
            problem.text.push_str(PARTIAL_NOTE);
        }
    }
    problems
}

fn queue_problems(
    status: &FeedStatus,
    settings: &QueueSettings,
    verdict: Option<(Verdict, Shortage)>,
) -> Vec<Problem> {
    let (name, messages) = (status.id.name(), format_thousands(status.messages));
    let argument = shell_arguments(&[name]);
    let mut problems = Vec::new();
    let mut add = |kind, state, text| problems.push(problem(status, kind, state, text));
    if let Some((verdict, shortage)) = verdict {
        let limit = limit_of_queue(settings, shortage);
        let effect = verdicts::effect(verdict);
        let dead_letters = match status.dead_letters {
            0 => "",
            _ => " retry or delete its dead letters,",
        };
        let text = format!(
            "It has reached {limit}, so {effect}. Messages: {messages}. Add workers,{dead_letters} raise the limit, or run `dunlin queues purge {argument}`."
        );
        add(AlarmKind::WorkQueueFull, "is full", text);
    }
    if status.is_blocked {
        let text = format!(
            "Idle workers get no messages, because the queue's share of the memory is used up by messages that other workers \
             have, or that wait for their key, a retry or a permission. \
             `dunlin queues show {argument}` lists the workers with their filters and overdue messages."
        );
        add(AlarmKind::WorkQueueBlocked, "is blocked", text);
    }
    let age = oldest_age_seconds(status);
    if status.consumers.is_empty() && status.messages > 0 && age >= MIN_UNATTENDED_SECONDS {
        let text = format!(
            "Waiting messages: {messages}, the oldest for {}. Start a worker that subscribes to $queue/{name}.",
            forecast::describe(age)
        );
        add(AlarmKind::WorkQueueNoWorkers, "has no workers", text);
    }
    if status.dead_letters > 0 {
        let text = format!(
            "Messages that no worker has processed: {}. List them with `dunlin queues dead-letters {argument}`, then retry or discard them.",
            format_thousands(status.dead_letters)
        );
        add(AlarmKind::WorkQueueDeadLetters, "has dead letters", text);
    }
    problems
}

fn problem_if_undeclared_with_messages(status: &FeedStatus) -> Option<Problem> {
    let stored = Some(status.messages + status.dead_letters).filter(|it| *it > 0)?;
    let (word, name) = (status.id.kind().as_str(), status.id.name());
    let kind = match status.id.kind() {
        FeedKind::Queue => AlarmKind::WorkQueueUndeclared,
        FeedKind::Stream => AlarmKind::StreamUndeclared,
    };
    let text = format!(
        "It takes and delivers no messages, but keeps those that it has: {}. Declare it again, or run `dunlin {word}s delete {}`.",
        format_thousands(stored),
        shell_arguments(&[name])
    );
    Some(problem(status, kind, "is no longer declared", text))
}

fn problem(status: &FeedStatus, kind: AlarmKind, state: &str, text: String) -> Problem {
    let (word, name) = (status.id.kind().as_str(), status.id.name());
    let title = format!("{} \"{name}\" {state}", capitalize(word));
    Problem::new(kind, name, title, text, &[&format!("{word}s"), name])
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use dunlin_queues::{ConsumerStatus, FeedId};
    use dunlin_text::timestamps::unix_millis;

    use super::*;

    #[test]
    fn old_messages_are_a_problem_without_workers_or_if_they_block_them() {
        let kinds = |status: &FeedStatus| {
            let problems = queue_problems(status, &QueueSettings::default(), None).into_iter();
            Vec::from_iter(problems.filter_map(|it| it.kind))
        };
        let mut status = FeedStatus::empty(FeedId::new(FeedKind::Queue, "jobs").unwrap());
        (status.messages, status.oldest_ms) = (1, Some(unix_millis(SystemTime::now())));
        assert!(kinds(&status).is_empty());
        status.oldest_ms = Some(1);
        assert_eq!(kinds(&status), ["work_queue_no_workers"]);
        status.consumers.push(ConsumerStatus::default());
        assert!(kinds(&status).is_empty());
        status.is_blocked = true;
        assert_eq!(kinds(&status), ["work_queue_blocked"]);
    }
}
