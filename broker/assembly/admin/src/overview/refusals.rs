//! Problems that show in the history of incidents: shared client IDs, repeated login failures and throttled clients.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_connection::{TAKEOVER_EVENT, THROTTLED_EVENT};
use dunlin_metrics::{Incident, IncidentRecord, MAX_STREAK_GAP};
use dunlin_text::display::{capitalize, format_thousands};

/// Minimum number of session takeovers or failed logins in a row that is reported as a problem. Fewer are normal: a
/// client replaces its own connection after a network failure, and people mistype passwords.
const MIN_STREAK: u64 = 5;
/// Maximum number of client IDs or addresses that are reported individually. The others are only counted.
const MAX_NAMED: usize = 3;
/// Text that replaces the IP address in reports of failed logins, if the clients have none.
const NO_ADDRESS: &str = "a Unix socket";

/// Ongoing incidents of one client ID or address.
struct RepeatedIncidents<'r> {
    subject: String,
    count: u64,
    /// The incidents, latest first.
    incidents: Vec<&'r Incident>,
}

/// Finds shared client IDs and repeated login failures. `records` begins with the latest incident. `is_partial` is true
/// if other nodes may have counted further incidents.
pub fn takeover_and_login_problems(
    records: &[IncidentRecord],
    now: SystemTime,
    is_partial: bool,
) -> Vec<Problem> {
    let takeovers = group_repeated_incidents(records, now, |it| {
        (it.event == TAKEOVER_EVENT).then(|| it.client_id.clone())?
    });
    let logins = group_repeated_incidents(records, now, |it| {
        let address = || it.address.map_or(NO_ADDRESS.into(), |ip| ip.to_string());
        it.is_login_failure.then(address)
    });
    let times = |streak: &RepeatedIncidents<'_>| {
        let bound = if is_partial { "at least " } else { "" };
        format!("{bound}{}", format_thousands(streak.count))
    };
    let named = takeovers.iter().take(MAX_NAMED);
    let mut problems: Vec<_> = named
        .map(|it| shared_client_id_problem(it, &times(it)))
        .collect();
    if let Some(more) = format_count_beyond_named_limit(&takeovers) {
        problems.push(Problem::new(
            AlarmKind::MoreSharedClientIds,
            "",
            format!("More client IDs are shared: {more}"),
            "Check whether devices were cloned from one image or configuration.",
            &["refused", "", &capitalize(TAKEOVER_EVENT)],
        ));
    }
    let named = logins.iter().take(MAX_NAMED);
    problems.extend(named.map(|it| login_failures(it, &times(it))));
    if let Some(more) = format_count_beyond_named_limit(&logins) {
        problems.push(Problem::new(
            AlarmKind::MoreLoginFailures,
            "",
            format!("Logins from more addresses keep failing: {more}"),
            "Check whether a password has changed, or whether someone is guessing passwords.",
            &["refused", "", "Client refused"],
        ));
    }
    problems
}

/// Finds the clients that wait most often because of `limits.plugin_time`.
pub fn throttled_clients(records: &[IncidentRecord], now: SystemTime) -> Vec<Problem> {
    let throttled = group_repeated_incidents(records, now, |incident| {
        (incident.event == THROTTLED_EVENT).then(|| incident.client_id.clone())?
    });
    let problem = |streak: &RepeatedIncidents<'_>| {
        let id = &streak.subject;
        let cause = capitalize(&streak.incidents[0].cause);
        let text = format!("{cause}. Raise the limit, simplify the rules, or add CPUs.");
        let title = format!("Client {id} is throttled");
        Problem::new(
            AlarmKind::ClientThrottled,
            id,
            title,
            text,
            &["refused", id],
        )
    };
    throttled.iter().take(MAX_NAMED).map(problem).collect()
}

/// Groups recent incidents by the client ID or address that `subject` returns for them. Returns the groups with at
/// least [`MIN_STREAK`] occurrences, most frequent first.
fn group_repeated_incidents(
    records: &[IncidentRecord],
    now: SystemTime,
    subject: impl Fn(&Incident) -> Option<String>,
) -> Vec<RepeatedIncidents<'_>> {
    let mut groups = BTreeMap::new();
    for record in records {
        let age = now.duration_since(record.at).unwrap_or_default();
        let Some(subject) = subject(&record.incident).filter(|_| age <= MAX_STREAK_GAP) else {
            continue;
        };
        let streak = groups.entry(subject.clone()).or_insert(RepeatedIncidents {
            subject,
            count: 0,
            incidents: Vec::new(),
        });
        streak.count += record.streak;
        streak.incidents.push(&*record.incident);
    }
    let long = groups.into_values().filter(|it| it.count >= MIN_STREAK);
    let mut long: Vec<_> = long.collect();
    long.sort_by_key(|streak| Reverse(streak.count));
    long
}

fn format_count_beyond_named_limit(streaks: &[RepeatedIncidents<'_>]) -> Option<String> {
    (streaks.len() > MAX_NAMED).then(|| format_thousands((streaks.len() - MAX_NAMED) as u64))
}

fn shared_client_id_problem(streak: &RepeatedIncidents<'_>, times: &str) -> Problem {
    let id = &streak.subject;
    let addresses = streak.incidents.iter().filter_map(|it| it.address);
    let addresses: BTreeSet<_> = addresses.map(|address| address.to_string()).collect();
    let addresses: Vec<_> = addresses.into_iter().take(MAX_NAMED).collect();
    let from = if addresses.is_empty() {
        String::new()
    } else {
        format!(" from {}", addresses.join(", "))
    };
    let text = format!(
        "Connections{from} were replaced by a newer one {times} times in a row. Give each device its own client ID. If \
         there is only one, check why it keeps reconnecting."
    );
    let title = format!("Several devices use the client ID {id}");
    Problem::new(AlarmKind::SharedClientId, id, title, text, &["refused", id])
}

fn login_failures(streak: &RepeatedIncidents<'_>, times: &str) -> Problem {
    let (address, latest) = (&streak.subject, streak.incidents[0]);
    let client = latest.client_id.as_ref().map(|id| format!(" by {id}"));
    let user = latest.user.as_ref().map(|user| format!(" as user {user}"));
    let text = format!(
        "{} logins were refused, the latest{}{}: {}. Correct the credentials of the client, or ban the address.",
        capitalize(times),
        client.unwrap_or_default(),
        user.unwrap_or_default(),
        latest.cause
    );
    let title = format!("Logins from {address} keep failing");
    let filter = if address == NO_ADDRESS { "" } else { address };
    let page = ["refused", filter, "Client refused"];
    Problem::new(AlarmKind::LoginFailures, address, title, text, &page)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn takeovers(client_id: &str, streak: u64) -> IncidentRecord {
        IncidentRecord {
            number: 1,
            at: UNIX_EPOCH,
            incident: Arc::new(Incident {
                event: TAKEOVER_EVENT,
                client_id: Some(client_id.into()),
                ..Incident::default()
            }),
            count: 1000,
            streak,
        }
    }

    #[test]
    fn only_long_and_ongoing_streaks_are_problems() {
        let records = [takeovers("a", 3), takeovers("a", 2), takeovers("b", 4)];
        let subjects = |age| {
            let problems =
                takeover_and_login_problems(&records, UNIX_EPOCH + age, false).into_iter();
            problems.filter_map(|it| it.subject).collect::<Vec<_>>()
        };
        assert_eq!(subjects(MAX_STREAK_GAP), ["a"]);
        assert!(subjects(MAX_STREAK_GAP + Duration::from_secs(1)).is_empty());
    }

    #[test]
    fn many_shared_client_ids_are_counted() {
        let records: Vec<_> = (0..10).map(|n| takeovers(&n.to_string(), 5)).collect();
        let problems = takeover_and_login_problems(&records, UNIX_EPOCH, true);
        assert!(problems[0].text.contains("at least 5 times"));
        assert_eq!(problems.len(), MAX_NAMED + 1);
        assert_eq!(problems[MAX_NAMED].title, "More client IDs are shared: 7");
    }
}
