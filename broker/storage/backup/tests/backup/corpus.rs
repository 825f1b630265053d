//! Runs the checks of the fuzz targets on the seed corpus, with whole and truncated inputs.

use std::fs;
use std::path::Path;

#[path = "../../fuzz/checks.rs"]
mod checks;

fn replay(target: &str, check: fn(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
    for entry in fs::read_dir(corpus.join(target)).expect("corpus directory") {
        let file = entry.expect("directory entry").path();
        println!("{}", file.display());
        let input = fs::read(file).expect("readable input");
        for length in (0..=input.len()).rev().step_by(7) {
            check(&input[..length]);
        }
    }
}

#[test]
fn backup() {
    replay("backup", checks::backup);
}

#[test]
fn page_file() {
    replay("page_file", checks::page_file);
}
