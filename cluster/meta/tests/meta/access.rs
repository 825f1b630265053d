//! Tests the managed users and access rules.

use std::collections::BTreeMap;

use dunlin_meta::{ClusterState, Command, Epoch, Proposal, Refusal, SnapshotDecoder};

use crate::arbitrary::node_id;
use crate::golden::golden;
use crate::voters::state;

fn entries(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let pairs = pairs.iter();
    pairs
        .map(|&(key, value)| (key.into(), value.into()))
        .collect()
}

fn edit(version: u64, pairs: &[(&str, &str)]) -> Command {
    let entries = entries(pairs);
    Command::EditAccess { version, entries }
}

/// Returns a part of an import of two entries with version 9.
fn import(offset: u64, key: &str) -> Command {
    Command::ImportAccess {
        version: 9,
        offset,
        total: 2,
        entries: entries(&[(key, "x")]),
    }
}

/// Returns a part of a change of two entries.
fn part(version: u64, offset: u64, key: &str, value: &str) -> Command {
    Command::EditAccessPart {
        version,
        offset,
        total: 2,
        entries: entries(&[(key, value)]),
    }
}

/// Applies a command, and checks that a snapshot preserves the result.
fn apply(state: &mut ClusterState, command: Command) -> Option<Refusal> {
    let batch = Proposal::Batch {
        node: node_id(1),
        epoch: Epoch(2),
        sequence: state.member(node_id(1)).expect("a member").sequence + 1,
        commands: vec![command],
    };
    let changes = state.apply(state.last_applied() + 1, batch);
    let mut decoder = SnapshotDecoder::default();
    for chunk in state.snapshot() {
        decoder.add(&chunk).expect("a valid chunk");
    }
    assert_eq!(decoder.finish().as_ref(), Ok(&*state));
    let refused = changes.expect("a valid batch").refused;
    refused.first().map(|(_, refusal)| *refusal)
}

fn document(state: &ClusterState) -> Option<(u64, BTreeMap<String, String>)> {
    let document = state.access()?;
    let rows = Vec::from_iter(document.entries.iter());
    Some((document.version, entries(&rows)))
}

#[test]
fn the_second_edit_of_a_version_is_refused() {
    let mut state = state(3, vec![edit(0, &[("a", "1"), ("b", "2")])]);
    assert_eq!(apply(&mut state, edit(1, &[("a", "")])), None);
    let refusal = apply(&mut state, edit(1, &[("b", "3")]));
    assert_eq!(refusal, Some(Refusal::AccessChanged));
    let refusal = apply(&mut state, edit(2, &[("b", &"x".repeat(5000))]));
    assert_eq!(refusal, Some(Refusal::LimitReached));
    assert_eq!(document(&state), Some((2, entries(&[("b", "2")]))));
}

#[test]
fn an_import_takes_effect_with_its_last_part() {
    let mut state = state(3, vec![]);
    let refused = Some(Refusal::AccessChanged);
    assert_eq!(apply(&mut state, import(1, "b")), refused);
    for key in ["discarded", "a"] {
        assert_eq!(apply(&mut state, import(0, key)), None);
        assert_eq!(document(&state), None);
    }
    assert_eq!(apply(&mut state, import(1, "b")), None);
    assert_eq!(apply(&mut state, import(0, "c")), refused);
    let expected = entries(&[("a", "x"), ("b", "x")]);
    assert_eq!(document(&state), Some((9, expected)));
}

#[test]
fn an_edit_discards_an_incomplete_import() {
    let mut state = state(3, vec![import(0, "a"), edit(0, &[("c", "1")])]);
    let refusal = apply(&mut state, import(1, "b"));
    assert_eq!(refusal, Some(Refusal::AccessChanged));
    assert_eq!(document(&state), Some((1, entries(&[("c", "1")]))));
}

#[test]
fn snapshots_have_the_bytes_of_version_3() {
    for (commands, items) in [
        (vec![], ""),
        (vec![edit(0, &[("a", "b")])], "29 01 00 2a 'a' 'b'"),
        (vec![import(0, "a")], "29 00 01 2a 'a' 'x'"),
    ] {
        let written = golden(&format!(
            "01 00
             01 03 05 00x15 03x16 03 03 01
             02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 03 01 01 02 07 01 01 00
             05 01 01 00 02 00
             {items}
             08"
        ));
        let chunks: Vec<_> = state(3, commands).snapshot().collect();
        assert_eq!(chunks, [written]);
    }
}

#[test]
fn an_edit_in_parts_is_one_change() {
    let mut state = state(4, vec![edit(0, &[("a", "1"), ("b", "2")])]);
    let before = document(&state);
    for first in [part(1, 0, "discarded", "x"), part(1, 0, "a", "")] {
        assert_eq!(apply(&mut state, first), None);
        assert_eq!(document(&state), before);
    }
    assert_eq!(apply(&mut state, part(1, 1, "c", "3")), None);
    let expected = entries(&[("b", "2"), ("c", "3")]);
    assert_eq!(document(&state), Some((2, expected)));
}

#[test]
fn another_change_discards_the_parts_of_an_edit() {
    let mut state = state(4, vec![part(0, 0, "a", "x"), edit(0, &[("c", "1")])]);
    for version in [0, 1] {
        let refusal = apply(&mut state, part(version, 1, "b", "x"));
        assert_eq!(refusal, Some(Refusal::AccessChanged));
    }
    assert_eq!(document(&state), Some((1, entries(&[("c", "1")]))));
}

#[test]
fn staged_parts_have_the_bytes_of_version_4() {
    let chunks: Vec<_> = state(4, vec![part(0, 0, "a", "x")]).snapshot().collect();
    assert!(chunks[0].ends_with(&golden("2c 01 'a' 'x' 08")));
}

#[test]
fn the_number_of_entries_depends_on_the_cluster_version() {
    for (version, limit) in [(4, 65_536), (5, 131_072), (6, 4_194_304), (7, 16_777_216)] {
        for (total, refusal) in [(limit, None), (limit + 1, Some(Refusal::LimitReached))] {
            let part = Command::EditAccessPart {
                version: 0,
                offset: 0,
                total,
                entries: entries(&[("a", "x")]),
            };
            assert_eq!(apply(&mut state(version, vec![]), part), refusal);
        }
    }
}
