//! Compares what a build offers with `broker/tests/admin/released.txt`, the list of everything that was released.

use std::collections::BTreeSet;

const RELEASED: &str = include_str!("../../admin/released.txt");

/// Returns the lines of `released.txt` that start with this kind, such as `key`, without the kind itself.
pub fn lines(kind: &str) -> BTreeSet<&'static str> {
    let lines = RELEASED.lines().filter_map(|line| line.split_once(' '));
    let lines = lines.filter(|(other, _)| *other == kind);
    lines.map(|(_, line)| line).collect()
}

/// Checks that no released line of this kind is missing in `found`, and prints the new ones.
pub fn expect_all(kind: &str, found: &BTreeSet<String>) {
    let released = lines(kind);
    assert!(!released.is_empty(), "released.txt has no {kind}");
    for new in found
        .iter()
        .filter(|line| !released.contains(line.as_str()))
    {
        println!("{kind} {new}");
    }
    let missing: Vec<_> = released
        .iter()
        .filter(|line| !found.contains(**line))
        .collect();
    assert!(
        missing.is_empty(),
        "released {kind}s are missing: {missing:#?}"
    );
}
