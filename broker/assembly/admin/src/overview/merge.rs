//! Merges the overviews of several nodes.

use dunlin_api::merge::Merge;
use dunlin_api::overview::{Overview, Problem, Summary};

use super::members::is_running;
use crate::clients::busiest;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReplies;

/// Merges the replies of all nodes to `GET overview`.
pub fn merge_overviews(answers: NodeReplies) -> Answer<Overview> {
    let mut statuses = answers.replies.iter().map(|reply| reply.status);
    if !statuses.any(|status| status.is_success()) {
        return Err(answers.first_success());
    }
    let (parts, missing) = answers.parts_or_missing::<Overview>();
    let mut parts = parts.into_iter();
    let mut whole = parts.next().unwrap_or_default();
    let all = &mut whole.figures;
    let summaries = parts.map(|Overview { summary, figures }| {
        merge_series(&mut all.r#in, figures.r#in, |one, other| one + other);
        merge_series(&mut all.out, figures.out, |one, other| one + other);
        merge_series(&mut all.clients, figures.clients, |one, other| one + other);
        merge_series(&mut all.p50_ms, figures.p50_ms, max_delivery_time);
        merge_series(&mut all.p99_ms, figures.p99_ms, max_delivery_time);
        summary
    });
    merge(&mut whole.summary, summaries, missing);
    Ok(whole)
}

/// Adds the summaries of other nodes to `whole`. Fields that can't be merged, such as `version`, stay unchanged.
pub fn merge(whole: &mut Summary, parts: impl Iterator<Item = Summary>, missing: Vec<String>) {
    for part in parts {
        whole.merge(&part);
        *whole.memory_bytes.get_or_insert(0) += part.memory_bytes.unwrap_or(0);
        extend_without_duplicates(&mut whole.nodes, part.nodes, PartialEq::eq);
        // Several nodes may report the same problem, which is then listed once.
        extend_without_duplicates(&mut whole.attention, part.attention, is_same);
        let lists = [whole.busiest_clients.take(), part.busiest_clients];
        whole.busiest_clients = Some(busiest::merge(lists.into_iter().flatten().flatten()));
    }
    // The cluster notices only after a few seconds that a member is unreachable.
    for member in whole.members.iter_mut().flatten() {
        if is_running(&member.status) && missing.contains(&member.name) {
            member.status = "unreachable".into();
        }
    }
    whole.missing = missing;
}

/// Returns the longer delivery time of two nodes, so that fast nodes don't hide a slow one.
pub fn max_delivery_time(one: Option<f64>, other: Option<f64>) -> Option<f64> {
    if other > one { other } else { one }
}

fn extend_without_duplicates<T>(all: &mut Vec<T>, more: Vec<T>, is_same: fn(&T, &T) -> bool) {
    for entry in more {
        if !all.iter().any(|known| is_same(known, &entry)) {
            all.push(entry);
        }
    }
}

/// Returns whether two entries describe the same problem. Nodes may word it differently.
fn is_same(one: &Problem, other: &Problem) -> bool {
    one == other || one.kind.is_some() && (&one.kind, &one.subject) == (&other.kind, &other.subject)
}

/// Merges another node's samples of the last minutes into `whole`, second by second, starting with the newest. If the
/// numbers of samples differ, the older samples in `whole` stay unchanged, and those in `part` are ignored.
fn merge_series<T: Copy>(whole: &mut [T], part: Vec<T>, merge: fn(T, T) -> T) {
    for (one, other) in whole.iter_mut().rev().zip(part.into_iter().rev()) {
        *one = merge(*one, other);
    }
}

#[cfg(test)]
mod tests {
    use dunlin_api::alarm_kind::AlarmKind;
    use hyper::StatusCode;
    use serde_json::json;

    use super::*;
    use crate::peers::replies::NodeReply;

    #[test]
    fn problems_are_identified_by_kind_and_subject() {
        let problem = |subject, text| Problem::new(AlarmKind::DiskFull, subject, "", text, &[]);
        assert!(is_same(&problem("a", "1 MiB"), &problem("a", "2 MiB")));
        assert!(!is_same(&problem("a", "1 MiB"), &problem("b", "1 MiB")));
    }

    #[test]
    fn overviews_of_nodes_are_merged() {
        let node = |name: &str, clients: [u64; 2], rates: &[f64]| NodeReply {
            node: name.into(),
            status: StatusCode::OK,
            value: json!({
                "nodes": [{ "name": name, "clients": clients[1] }],
                "attention": [{ "title": "c is away" }],
                "sessions": clients[1],
                "retained": 3,
                "figures": { "from": 1, "in": rates, "out": rates, "clients": clients, "p99_ms": [null, rates[0]] },
            }),
        };
        let mut replies = vec![node("a", [1, 2], &[10.0, 20.0]), node("b", [5, 5], &[1.5])];
        replies.push(NodeReply {
            node: "d".into(),
            status: StatusCode::SERVICE_UNAVAILABLE,
            value: json!({ "error": "busy" }),
        });
        let answers = NodeReplies {
            replies,
            missing: vec!["c".into()],
            limit: 100,
        };
        let whole = json!(merge_overviews(answers).ok());
        let problem = json!({ "title": "c is away", "text": "", "page": [], "action": "" });
        assert_eq!(whole["attention"], json!([problem]));
        assert_eq!(
            (&whole["sessions"], &whole["retained"]),
            (&json!(7), &json!(3))
        );
        assert_eq!(whole["nodes"].as_array().map(Vec::len), Some(2));
        assert_eq!(whole["figures"]["in"], json!([10.0, 21.5]));
        assert_eq!(whole["figures"]["clients"], json!([6, 7]));
        assert_eq!(whole["figures"]["p99_ms"], json!([null, 10.0]));
        assert_eq!(whole["missing"], json!(["c", "d"]));
    }
}
