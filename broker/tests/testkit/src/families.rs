//! Compares the metrics of a broker with the tables in broker/docs/reference/metrics/.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns the rows of the table on the page with this title in the reference of the metrics.
pub fn table(title: &str) -> Vec<String> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics");
    let name = title.to_lowercase().replace(' ', "-");
    let page = std::fs::read_to_string(format!("{folder}/{name}.md")).expect("a page");
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    rows.map(str::to_owned).collect()
}

/// Generates the rows of the reference's table from a response of `/metrics`: name, type, labels and meaning of each
/// metric.
pub fn rows(scraped: &str) -> Vec<String> {
    let lines: Vec<_> = scraped.lines().collect();
    let families = lines.iter().enumerate().filter_map(|(at, line)| {
        let (name, help) = line.strip_prefix("# HELP ")?.split_once(' ')?;
        let (_, kind) = lines[at + 1].rsplit_once(' ')?;
        let labels = lines[at + 2].split_once('{').map_or("", |(_, rest)| rest);
        let names = labels
            .split("\",")
            .filter_map(|label| label.split_once("=\""));
        let names = names.map(|(name, _)| name).filter(|name| *name != "le");
        let names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
        Some(format!(
            "| `{name}` | {kind} | {} | {help} |",
            names.join(", ")
        ))
    });
    families.collect()
}

/// Checks a response of `/metrics` with `promtool`, which `.ci/setup` installs.
pub fn expect_clean(scraped: &str) {
    let installed = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../target/clients/prometheus/usr/bin/promtool"
    );
    let mut promtool = Command::new(Path::new(installed))
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool: see .ci/setup");
    let mut input = promtool.stdin.take().expect("a pipe");
    input.write_all(scraped.as_bytes()).expect("it reads");
    drop(input);
    let output = promtool.wait_with_output().expect("it ends");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success() && said.is_empty(), "{said}");
}
