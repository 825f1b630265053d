//! Build script. Recompiles the crate if files are added to the directories that `dunlin plugin` embeds, because `include_dir!`
//! only tracks the files that it has already seen.

use std::path::Path;

fn main() {
    for directory in ["src", "templates", "wit/0.1.0"] {
        watch(directory);
    }
    for language in ["go", "python", "typescript"] {
        watch(&format!("{language}/sdk"));
        watch(&format!("{language}/templates"));
    }
}

fn watch(directory: &str) {
    let path = format!("../../../sdk/{directory}");
    // For a missing path, Cargo would compile the crate in every build.
    assert!(Path::new(&path).is_dir(), "{path} is missing");
    println!("cargo::rerun-if-changed={path}");
}
