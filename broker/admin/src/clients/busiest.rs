//! Clients that publish the most, for the overview.

use std::sync::Arc;

use dunlin_router::{Session, TrafficRates};
use dunlin_time::Monotonic;
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::summary::rate;
use crate::context::Admin;

/// Number of clients that are listed for their message rate. The client with the highest byte rate is listed too,
/// because a few large messages can overload a broker as well.
const MAX_CLIENTS: usize = 5;
/// Number of sessions that are read before other tasks get a turn.
const SESSIONS_PER_STEP: usize = 1000;

/// Client with its messages and bytes per second.
type Candidate<T> = (f64, f64, T);

/// Returns the busiest clients among the sessions of this node, in descending order of their message rate.
pub async fn collect(admin: &Admin, sessions: &[Arc<Session>]) -> Value {
    let now = admin.router.now().monotonic;
    let mut busiest: Vec<Candidate<(&Session, TrafficRates)>> = Vec::new();
    for step in sessions.chunks(SESSIONS_PER_STEP) {
        for session in step {
            let rates = session.traffic_rates(now);
            if rates.received > 0.0 {
                busiest.push((rates.received, rates.received_bytes, (&**session, rates)));
            }
        }
        keep_busiest(&mut busiest, |(session, _)| &session.client_id);
        yield_now().await;
    }
    let entries = busiest.iter().map(|(_, _, (session, rates))| {
        json!({
            "client_id": &*session.client_id,
            "node": admin.name,
            "received_per_second": rate(rates.received),
            "received_bytes_per_second": rate(rates.received_bytes),
        })
    });
    entries.collect()
}

/// Returns the sessions that [`collect`] would list now.
pub fn select(sessions: &[Arc<Session>], now: Monotonic) -> impl Iterator<Item = Arc<Session>> {
    let rates = sessions
        .iter()
        .map(|session| (session.traffic_rates(now), session));
    let publishers = rates.filter(|(rates, _)| rates.received > 0.0);
    let candidates =
        publishers.map(|(rates, session)| (rates.received, rates.received_bytes, session));
    let mut busiest: Vec<_> = candidates.collect();
    keep_busiest(&mut busiest, |session| &session.client_id);
    busiest.into_iter().map(|(_, _, session)| session.clone())
}

/// Merges another node's busiest clients into `whole`. Nodes of version 0.1 report none.
pub fn merge(whole: &mut Value, part: &Value) {
    let entries = [&*whole, part].into_iter().filter_map(Value::as_array);
    let candidates = entries.flatten().map(|entry| {
        let number = |name| entry[name].as_f64().unwrap_or_default();
        (
            number("received_per_second"),
            number("received_bytes_per_second"),
            entry.clone(),
        )
    });
    let mut busiest: Vec<_> = candidates.collect();
    keep_busiest(&mut busiest, |entry| {
        entry["client_id"].as_str().unwrap_or_default()
    });
    *whole = busiest.into_iter().map(|(_, _, entry)| entry).collect();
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

    fn clients(rates: &[(&str, u64, u64)]) -> Value {
        let entries = rates.iter().map(|(id, messages, bytes)| {
            json!({ "client_id": id, "received_per_second": messages, "received_bytes_per_second": bytes })
        });
        entries.collect()
    }

    #[test]
    fn the_clients_with_most_messages_and_the_one_with_most_bytes_are_kept() {
        let mut whole = clients(&[("a", 90, 9), ("c", 7, 9), ("e", 5, 9), ("f", 4, 9)]);
        merge(&mut whole, &Value::Null);
        merge(
            &mut whole,
            &clients(&[("b", 80, 9), ("d", 7, 9), ("camera", 1, 5000)]),
        );
        let ids = whole.as_array().into_iter().flatten();
        let ids: Vec<_> = ids.map(|entry| &entry["client_id"]).collect();
        assert_eq!(ids, ["a", "b", "c", "d", "e", "camera"]);
    }
}
