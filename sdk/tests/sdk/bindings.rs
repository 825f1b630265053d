//! Checks that the committed bindings match `sdk/wit`.
//!
//! `sdk/regenerate` updates them. They are committed so that plugin builds don't need to compile
//! the generator, which would take 119 instead of 4 CPU seconds.

use std::{env, fs, path::Path};

use wit_bindgen_core::{Files, WorldGenerator, wit_parser::Resolve};
use wit_component::StringEncoding;

/// World with the interfaces of all plugin worlds, so that they share their types.
const COMBINED_WORLD: &str = "
package dunlin:sdk;

world combined {
    include dunlin:plugin/auth-plugin@0.1.0;
    include dunlin:plugin/acl-plugin@0.1.0;
    include dunlin:plugin/filter-plugin@0.1.0;
    include dunlin:plugin/bridge-plugin@0.1.0;
    include dunlin:plugin/connector-plugin@0.1.0;
}
";

const WORLDS: [&str; 6] = [
    "auth-plugin",
    "acl-plugin",
    "filter-plugin",
    "bridge-plugin",
    "filter-bridge-plugin",
    "connector-plugin",
];

#[test]
fn committed_bindings_are_up_to_date() {
    let crate_root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let wit_directory = crate_root.join("wit/0.1.0");
    let guest = crate_root.join("src/guest");

    check(
        &guest.join("bindings.rs"),
        bindings(&wit_directory).as_bytes(),
    );
    for world in WORLDS {
        let file = guest.join(format!("{world}.component-type"));
        check(&file, &component_type(&wit_directory, world));
    }
}

/// Generates Rust bindings for the imports and exports of all worlds.
fn bindings(wit_directory: &Path) -> String {
    let mut resolve = Resolve::default();
    resolve.push_path(wit_directory).expect("valid WIT");
    let package = resolve
        .push_str("combined.wit", COMBINED_WORLD)
        .expect("valid WIT");
    let world = resolve
        .select_world(&[package], None)
        .expect("there is one world");

    let options = wit_bindgen_rust::Opts {
        format: true,
        generate_all: true,
        pub_export_macro: true,
        disable_run_ctors_once_workaround: true,
        runtime_path: Some("crate::guest::memory".into()),
        ..Default::default()
    };
    let mut files = Files::default();
    let mut generator = options.build();
    generator
        .generate(&mut resolve, world, &mut files)
        .expect("the generator succeeds");
    let (_, source) = files.iter().next().expect("one file is generated");
    let source = str::from_utf8(source).expect("Rust is UTF-8");
    without_world(source)
}

/// Removes the component type of the combined world. Each plugin world has its own component type.
fn without_world(source: &str) -> String {
    let start = source
        .find("/// Generates `#[unsafe(no_mangle)]` functions")
        .expect("the world's export macro exists");
    let mut kept: Vec<&str> = Vec::new();
    for line in source[..start].lines() {
        if line.contains("__FORCE_SECTION_REF") {
            kept.truncate(kept.len() - 2)
        } else {
            kept.push(line)
        }
    }
    kept.join("\n") + "\n"
}

/// Generates the custom section that tells the linker which world a module implements.
fn component_type(wit_directory: &Path, world: &str) -> Vec<u8> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(wit_directory).expect("valid WIT");
    let world = resolve
        .select_world(&[package], Some(world))
        .expect("the world exists");
    wit_component::metadata::encode(&resolve, world, StringEncoding::UTF8, None, false)
        .expect("a world can be encoded")
}

fn check(file: &Path, expected: &[u8]) {
    if env::var_os("REGENERATE").is_some() {
        fs::write(file, expected).expect("writable");
    }
    let found = fs::read(file).unwrap_or_default();
    assert!(
        found == expected,
        "{} is outdated: run sdk/regenerate",
        file.display()
    );
}
