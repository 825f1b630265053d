//! Problems of the cluster that an operator should fix.

pub(crate) mod health;
mod members;
mod memory;
pub(crate) mod problem;
pub(crate) mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use dunlin_meta::{ClusterState, MemberStatus, NodeId};
use dunlin_peer::PeerStatus;

use crate::metadata::view::ClusterView;
use crate::names::add_names_to_node_ids;
use crate::problems::health::ClusterHealth;
use crate::problems::problem::{ClusterProblem, ClusterProblemKind};

/// Difference between the clocks of two nodes above which a problem is reported. Links tolerate
/// much more, because certificates are valid from one day before they are issued.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(60);
/// Remaining lifetime at which the certificate authority should be replaced.
const AUTHORITY_RENEWAL_MARGIN: Duration = Duration::from_secs(90 * DAY);
/// Largest UDP payload that the network delivers to another node, in bytes, below which a problem
/// is reported. Common networks and tunnels support more.
const MIN_PATH_MTU: u16 = 1_300;
/// Value that stands for the digest of a file that does not exist.
pub const MISSING_FILE_DIGEST: [u8; 32] = [0; 32];
const DAY: u64 = 24 * 60 * 60;

/// Returns all current problems of the cluster. `authority_expiry` is the expiry of the certificate
/// authority, if known.
pub(crate) fn find(
    view: &ClusterView,
    peers: &[PeerStatus],
    authority_expiry: Option<SystemTime>,
) -> Vec<ClusterProblem> {
    let mut problems = members::find(ClusterHealth { view, peers });
    problems.extend(memory::find_failover_memory_shortages(
        &view.state,
        &view.memory,
    ));
    problems.extend(differing_file_problems(&view.state));
    problems.extend(settings::find_differences(&view.state));
    problems.extend(damage_problems(view));
    problems.extend(clock_problems(view));
    problems.extend(path_mtu_problems(&view.state, peers));
    problems.extend(diverged_route_problems(view));
    problems
        .extend(authority_expiry.and_then(|end| authority_expiry_problem(end, SystemTime::now())));
    problems
}

/// Describes each cluster member to which this node has no link: the member's name, for how long,
/// and why.
pub(crate) fn unreachable_members(state: &ClusterState, peers: &[PeerStatus]) -> Vec<String> {
    let unreachable = peers.iter().filter_map(|peer| {
        let name = &state.member(peer.node).ok()?.node.name;
        let duration = format_rounded_duration(peer.disconnected_for?);
        let why = peer.last_error.as_deref().unwrap_or("not connected yet");
        Some(format!(
            "{name} for {duration}: {}",
            add_names_to_node_ids(why)
        ))
    });
    unreachable.collect()
}

/// Reports configuration files that differ between nodes that are up. Nodes that have not reported
/// file digests are ignored.
fn differing_file_problems(state: &ClusterState) -> Vec<ClusterProblem> {
    let up = state
        .members()
        .filter(|member| member.status != MemberStatus::Down);
    let reporting: Vec<_> = up.filter(|member| !member.digests.is_empty()).collect();
    let names: BTreeSet<_> = reporting
        .iter()
        .flat_map(|member| member.digests.keys())
        .filter(|name| !name.starts_with(settings::SETTING_DIGEST_PREFIX))
        .collect();
    let problem = |file: &String| {
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for member in &reporting {
            let digest = member
                .digests
                .get(file)
                .filter(|digest| **digest != MISSING_FILE_DIGEST);
            nodes.entry(digest).or_default().push(&*member.node.name);
        }
        let groups = nodes.into_iter().map(|(digest, mut nodes)| {
            nodes.sort_unstable();
            let without = if digest.is_none() {
                ", without any"
            } else {
                ""
            };
            format!("{}{without}", nodes.join(", "))
        });
        let mut groups: Vec<_> = groups.collect();
        groups.sort_unstable();
        (groups.len() > 1).then(|| ClusterProblem {
            kind: ClusterProblemKind::Files,
            subject: file.clone(),
            text: format!(
                "{file} differs between nodes ({}), so clients may have different permissions on each. Copy the correct \
                 file to all nodes. No restart is needed",
                groups.join("; ")
            ),
        })
    };
    names.into_iter().filter_map(problem).collect()
}

fn damage_problems(view: &ClusterView) -> Vec<ClusterProblem> {
    let problem = |(node, text): (&NodeId, &String)| {
        let name = &view.state.member(*node).ok()?.node.name;
        (!text.is_empty()).then(|| ClusterProblem {
            kind: ClusterProblemKind::Damage,
            subject: name.clone(),
            text: format!("{name} has damaged files: {text}"),
        })
    };
    view.damage.iter().filter_map(problem).collect()
}

fn clock_problems(view: &ClusterView) -> Vec<ClusterProblem> {
    let problem = |(node, ahead_ms): (&NodeId, &i64)| {
        let difference = Duration::from_millis(ahead_ms.unsigned_abs());
        let name = &view.state.member(*node).ok()?.node.name;
        let direction = match ahead_ms {
            0.. => "ahead of",
            _ => "behind",
        };
        (difference > MAX_CLOCK_DIFFERENCE).then(|| ClusterProblem {
            kind: ClusterProblemKind::Clock,
            subject: name.clone(),
            text: format!(
                "the clock of {name} is {} {direction} that of this node: synchronize both with NTP",
                format_rounded_duration(difference)
            ),
        })
    };
    view.clock_offsets_ms.iter().filter_map(problem).collect()
}

/// Formats a duration in the largest unit in which its value is at least 2, or else in seconds.
fn format_rounded_duration(time: Duration) -> String {
    const UNITS: [(u64, &str); 3] = [(DAY, "days"), (3_600, "hours"), (60, "minutes")];
    let seconds = time.as_secs();
    let unit = UNITS.into_iter().find(|(size, _)| seconds >= 2 * size);
    let (size, unit) = unit.unwrap_or((1, "seconds"));
    format!("{} {unit}", (seconds + size / 2) / size)
}

fn path_mtu_problems(state: &ClusterState, peers: &[PeerStatus]) -> Vec<ClusterProblem> {
    let problem = |peer: &PeerStatus| {
        let bytes = peer
            .path_mtu
            .filter(|bytes| peer.drops_larger_packets && *bytes < MIN_PATH_MTU)?;
        let name = &state.member(peer.node).ok()?.node.name;
        Some(ClusterProblem {
            kind: ClusterProblemKind::Path,
            subject: name.clone(),
            text: format!(
                "UDP packets of more than {bytes} bytes do not reach {name}: the link works, but less efficiently. Check \
                 the path for a tunnel or a firewall that drops large packets"
            ),
        })
    };
    peers.iter().filter_map(problem).collect()
}

fn diverged_route_problems(view: &ClusterView) -> Vec<ClusterProblem> {
    let problem = |node: &NodeId| {
        let name = &view.state.member(*node).ok()?.node.name;
        Some(ClusterProblem {
            kind: ClusterProblemKind::Routes,
            subject: name.clone(),
            text: format!(
                "{name} and this node have different subscriptions at the same log index, so messages may not reach all \
                 nodes: restart both, one after the other. The cause is a bug or faulty memory"
            ),
        })
    };
    view.diverged.iter().filter_map(problem).collect()
}

fn authority_expiry_problem(end: SystemTime, now: SystemTime) -> Option<ClusterProblem> {
    let left = end.duration_since(now).unwrap_or_default();
    let ends = if left.is_zero() {
        "has expired".into()
    } else {
        format!("expires in {}", format_rounded_duration(left))
    };
    (left < AUTHORITY_RENEWAL_MARGIN).then(|| ClusterProblem {
        kind: ClusterProblemKind::Authority,
        subject: "authority".into(),
        text: format!(
            "the cluster's certificate authority {ends}: replace it with `dunlin cluster rotate-ca` on a voter"
        ),
    })
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use dunlin_meta::{
        ClusterIdentity, Command, Epoch, NodeInfo, Proposal, TokenHash, UnixTime, Versions,
    };

    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId(NonZeroU64::new(number).expect("not 0"))
    }

    /// Creates a cluster whose nodes have reported these digests for a file.
    fn cluster(digests: &[Option<u8>]) -> ClusterState {
        let mut state = ClusterState::default();
        let mut index = 0;
        let mut apply = |proposal| {
            index += 1;
            state.apply(index, proposal).expect("it is taken");
            index
        };
        let node = |number: u64| NodeInfo {
            id: id(number),
            name: format!("dunlin-{number}"),
            addresses: Vec::new(),
            zone: String::new(),
            versions: Versions::SUPPORTED,
        };
        let (token, now, expires) = (TokenHash([0; 32]), UnixTime(0), UnixTime(1));
        apply(Proposal::Bootstrap {
            cluster: ClusterIdentity {
                id: 1,
                client_id_key: [0; 16],
            },
            first_node: node(1),
        });
        let mut first_node = None;
        let mut sequence = 0;
        for (number, digest) in (1..).zip(digests) {
            if let Some(epoch) = first_node {
                sequence += 1;
                let join = Command::Join {
                    node: node(number),
                    token,
                    now,
                };
                let add = Command::AddToken {
                    token,
                    now,
                    expires,
                };
                apply(Proposal::Batch {
                    node: id(1),
                    epoch,
                    sequence,
                    commands: vec![add, join],
                });
            }
            let up = Proposal::Up {
                node: node(number),
                previous_epoch: Epoch(0),
                process: number,
            };
            let epoch = Epoch(apply(up));
            let file = |digest: &u8| ("acl".to_owned(), [*digest; 32]);
            let mut reporting = BTreeMap::from_iter(digest.iter().map(file));
            reporting.insert("other".into(), MISSING_FILE_DIGEST);
            let commands = vec![Command::Digests { digests: reporting }];
            apply(Proposal::Batch {
                node: id(number),
                epoch,
                sequence: 1,
                commands,
            });
            if number == 1 {
                first_node = Some(epoch);
                sequence = 1;
            }
        }
        state
    }

    #[test]
    fn different_files_are_reported_with_their_nodes() {
        assert_eq!(
            differing_file_problems(&cluster(&[Some(7), Some(7), Some(7)])),
            []
        );
        let texts = |digests: &[Option<u8>]| {
            let problems = differing_file_problems(&cluster(digests)).into_iter();
            problems.map(|it| it.text).collect::<Vec<_>>()
        };
        let [text] = &texts(&[Some(7), Some(8), Some(7)])[..] else {
            panic!("one file differs");
        };
        assert!(
            text.starts_with("acl differs between nodes (dunlin-1, dunlin-3; dunlin-2), "),
            "{text}"
        );
        let [text] = &texts(&[Some(7), None])[..] else {
            panic!("one file differs");
        };
        assert!(text.contains("(dunlin-1; dunlin-2, without any)"), "{text}");
    }

    #[test]
    fn an_authority_that_expires_soon_is_a_problem() {
        let now = SystemTime::now();
        let day = Duration::from_secs(DAY);
        assert_eq!(authority_expiry_problem(now + 91 * day, now), None);
        let text = authority_expiry_problem(now + 29 * day, now)
            .expect("it expires soon")
            .text;
        assert!(text.contains("expires in 29 days"), "{text}");
    }
}
