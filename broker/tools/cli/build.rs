//! Build script. Recompiles the crate if files are added to the directories that `dunlin plugin` embeds, because `include_dir!`
//! only tracks the files that it has already seen.

fn main() {
    for directory in ["src", "templates", "wit/0.1.0"] {
        println!("cargo::rerun-if-changed=../../sdk/{directory}");
    }
    for language in ["go", "python", "typescript"] {
        println!("cargo::rerun-if-changed=../../sdk/{language}/sdk");
        println!("cargo::rerun-if-changed=../../sdk/{language}/templates");
    }
}
