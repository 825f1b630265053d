//! Checks the exports and imports of the plugins in `plugins/dist`.

use std::{collections::BTreeSet, fs, path::Path};

use wit_bindgen_core::wit_parser::{
    Resolve, WorldItem, WorldKey,
    decoding::{DecodedWasm, decode},
};

#[test]
fn built_plugins_export_their_world() {
    for (plugin, interfaces, used) in [
        ("acl-pattern", "acl", &[][..]),
        ("auth-http", "auth", &["http", "client-certificate"]),
        ("auth-jwt", "auth", &["crypto"]),
        ("auth-postgres", "auth", &["tcp", "crypto", "random"]),
        ("auth-redis", "auth", &["tcp", "crypto"]),
        ("auth-scram", "auth", &["random"]),
        ("bridge-map", "bridge", &[]),
        ("filter-json", "filter", &[]),
        ("filter-schema", "filter", &[]),
        ("influx", "connector", &["http", "metadata", "sparkplug"]),
        (
            "kafka",
            "connector",
            &["random", "tcp", "metadata", "sparkplug"],
        ),
        (
            "postgres",
            "connector",
            &["tcp", "random", "metadata", "sparkplug"],
        ),
        ("rules", "filter bridge", &["broker", "sparkplug"]),
        ("sparkplug", "filter", &["broker"]),
    ] {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plugins/dist");
        let component = fs::read(file.join(format!("{plugin}.wasm"))).expect("it is built");
        let DecodedWasm::Component(resolve, world) = decode(&component).expect("it is WebAssembly")
        else {
            panic!("{plugin} is not a component");
        };
        let world = &resolve.worlds[world];
        let exports = names(&resolve, world.exports.iter());
        let expected = interfaces
            .split(' ')
            .chain(["plugin"])
            .map(|name| format!("dunlin:plugin/{name}@0.1.0"));
        assert_eq!(exports, BTreeSet::from_iter(expected), "{plugin}");

        let always = ["types", "log", "metrics", "clock"];
        let allowed: BTreeSet<String> = always
            .iter()
            .chain(used)
            .map(|name| format!("dunlin:plugin/{name}@0.1.0"))
            .collect();
        let imports = names(&resolve, world.imports.iter());
        assert!(imports.is_subset(&allowed), "{plugin} imports {imports:?}");
        for import in used {
            let name = format!("dunlin:plugin/{import}@0.1.0");
            assert!(imports.contains(&name), "{plugin} does not use {import}");
        }
    }
}

fn names<'a>(
    resolve: &Resolve,
    items: impl Iterator<Item = (&'a WorldKey, &'a WorldItem)>,
) -> BTreeSet<String> {
    items.map(|(key, _)| resolve.name_world_key(key)).collect()
}
