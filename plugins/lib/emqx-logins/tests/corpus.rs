//! Runs the checks of the fuzz target on the seed corpus.

use std::fs;
use std::path::Path;

#[path = "../fuzz/checks.rs"]
mod checks;

#[test]
fn fields() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/fields");
    for entry in fs::read_dir(corpus).expect("corpus directory") {
        let file = entry.expect("directory entry").path();
        println!("{}", file.display());
        checks::fields(&fs::read(file).expect("readable input"));
    }
}
