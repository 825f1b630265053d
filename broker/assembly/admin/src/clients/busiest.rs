//! Clients that publish the most, for the overview.

use std::sync::Arc;

use dunlin_api::overview::BusyClient;
use dunlin_router::Session;
use dunlin_time::Monotonic;
use tokio::task::yield_now;

use super::summary::round_rate;
use crate::context::Admin;

/// Number of clients that are listed for their message rate. The client with the highest byte rate is listed too,
/// because a few large messages can overload a broker as well.
const MAX_CLIENTS: usize = 5;
/// Number of sessions that are read before yielding to other tasks.
const SESSIONS_PER_STEP: usize = 1000;

/// Client with its messages and bytes per second.
type Candidate<T> = (f64, f64, T);

/// Returns the busiest clients among the sessions of this node, in descending order of their message rate.
pub async fn collect(admin: &Admin, sessions: &[Arc<Session>]) -> Vec<BusyClient> {
    let now = admin.router.now().monotonic;
    let mut busiest: Vec<Candidate<&Arc<Session>>> = Vec::new();
    for step in sessions.chunks(SESSIONS_PER_STEP) {
        busiest.extend(step.iter().filter_map(|session| candidate(session, now)));
        keep_busiest(&mut busiest, |session| &session.client_id);
        yield_now().await;
    }
    let entries = busiest.iter().map(|(messages, bytes, session)| BusyClient {
        client_id: session.client_id.to_string(),
        node: admin.name.clone(),
        received_per_second: round_rate(*messages),
        received_bytes_per_second: round_rate(*bytes),
    });
    entries.collect()
}

/// Returns the sessions that [`collect`] would list now.
pub fn busiest_publishers(
    sessions: &[Arc<Session>],
    now: Monotonic,
) -> impl Iterator<Item = Arc<Session>> {
    let candidates = sessions
        .iter()
        .filter_map(|session| candidate(session, now));
    let mut busiest: Vec<_> = candidates.collect();
    keep_busiest(&mut busiest, |session| &session.client_id);
    busiest.into_iter().map(|(_, _, session)| session.clone())
}

/// Returns the busiest clients among those of several nodes.
pub fn merge(clients: impl Iterator<Item = BusyClient>) -> Vec<BusyClient> {
    let rated = clients.map(|it| (it.received_per_second, it.received_bytes_per_second, it));
    let mut busiest: Vec<_> = rated.collect();
    keep_busiest(&mut busiest, |client| &client.client_id);
    busiest.into_iter().map(|(_, _, client)| client).collect()
}

/// Returns a session with its rates, unless it publishes nothing or belongs to no client.
fn candidate(session: &Arc<Session>, now: Monotonic) -> Option<Candidate<&Arc<Session>>> {
    let rates = session.traffic_rates(now);
    (rates.received > 0.0 && session.is_client()).then_some((
        rates.received,
        rates.received_bytes,
        session,
    ))
}

fn keep_busiest<T>(clients: &mut Vec<Candidate<T>>, client_id: impl Fn(&T) -> &str) {
    clients.sort_unstable_by(|one, other| {
        let by_rate = other.0.total_cmp(&one.0);
        by_rate.then_with(|| client_id(&one.2).cmp(client_id(&other.2)))
    });
    // If several clients have the highest byte rate, `min_by` returns the first.
    let most_bytes = (0..clients.len()).min_by(|&i, &j| clients[j].1.total_cmp(&clients[i].1));
    if let Some(at) = most_bytes.filter(|at| *at >= MAX_CLIENTS) {
        clients.swap(at, MAX_CLIENTS);
        clients.truncate(MAX_CLIENTS + 1);
    } else {
        clients.truncate(MAX_CLIENTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_with_most_messages_and_the_one_with_most_bytes_are_kept() {
        let one = [("a", 90, 9), ("c", 7, 9), ("e", 5, 9), ("f", 4, 9)];
        let other = [("b", 80, 9), ("d", 7, 9), ("camera", 1, 5000)];
        let clients = one
            .into_iter()
            .chain(other)
            .map(|(id, messages, bytes)| BusyClient {
                client_id: id.into(),
                node: String::new(),
                received_per_second: messages.into(),
                received_bytes_per_second: bytes.into(),
            });
        let ids: Vec<_> = merge(clients).into_iter().map(|it| it.client_id).collect();
        assert_eq!(ids, ["a", "b", "c", "d", "e", "camera"]);
    }
}
