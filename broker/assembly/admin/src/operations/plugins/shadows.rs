//! `plugins/shadows`: requests that shadow plugins would treat differently.

use std::cmp::Reverse;

use dunlin_api::merge::merge_neighbours;
use dunlin_api::operations::shadows::{MAX_DIFFERENCES, Shadow, ShadowDifference, Shadows};

use crate::call::Call;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReplies;

pub async fn list(call: &Call) -> Answer<Shadows> {
    let listeners = call.admin.listeners.borrow();
    Ok(Shadows {
        shadows: listeners.plugins().shadow_reports(&call.admin.name),
        missing: Vec::new(),
    })
}

pub fn merge(replies: NodeReplies) -> Answer<Shadows> {
    let (parts, missing) = replies.parts_or_missing::<Shadows>();
    let shadows = add_up(parts.into_iter().flat_map(|part| part.shadows).collect());
    Ok(Shadows { shadows, missing })
}

/// Combines the results of all nodes into one entry per shadow plugin.
fn add_up(mut shadows: Vec<Shadow>) -> Vec<Shadow> {
    shadows.sort_by_cached_key(|part| (part.name.clone(), part.shadows.clone()));
    merge_neighbours(&mut shadows, |one, other| {
        one.name == other.name && one.shadows == other.shadows
    });
    for shadow in &mut shadows {
        shadow.nodes.sort();
        shadow.omitted += keep_most_frequent(&mut shadow.differences);
    }
    shadows
}

/// Combines equal differences and shortens the list. Returns the number of occurrences that are no longer listed.
fn keep_most_frequent(differences: &mut Vec<ShadowDifference>) -> u64 {
    differences.sort_by(|one, other| key(one).cmp(&key(other)));
    merge_neighbours(differences, |one, other| key(one) == key(other));
    differences.sort_by_key(|difference| Reverse(difference.count));
    let kept = differences.len().min(MAX_DIFFERENCES);
    differences
        .drain(kept..)
        .map(|difference| difference.count)
        .sum()
}

fn key(difference: &ShadowDifference) -> impl Ord {
    let ShadowDifference {
        client_id,
        user,
        action,
        topic,
        active,
        shadow,
        ..
    } = difference;
    (client_id, user, action, topic, active, shadow)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_nodes_are_added_up_and_bounded() {
        let part = |node: &str, first: u64| {
            let differences = (first..first + 300).map(|client| ShadowDifference {
                client_id: client.to_string(),
                count: 1,
                ..ShadowDifference::default()
            });
            Shadow {
                nodes: vec![node.into()],
                different: 300,
                differences: differences.collect(),
                ..Shadow::default()
            }
        };
        let [total] = <[_; 1]>::try_from(add_up(vec![part("b", 299), part("a", 0)])).unwrap();
        assert_eq!(total.nodes, ["a", "b"]);
        assert_eq!((total.different, total.omitted), (600, 99));
        assert_eq!(total.differences.len(), MAX_DIFFERENCES);
        let first = &total.differences[0];
        assert_eq!((first.client_id.as_str(), first.count), ("299", 2));
    }
}
