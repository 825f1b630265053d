//! Rust bindings for the plugin API, generated from `sdk/wit` by wasmtime.
//!
//! The bindings cover a single world that includes the exports of all plugin worlds. The host uses
//! the interfaces separately.
#![allow(
    unsafe_code,
    reason = "generated code; export types are checked when an instance is created"
)]
#![allow(
    missing_docs,
    unused,
    clippy::all,
    reason = "generated code; documented in sdk/wit"
)]

wasmtime::component::bindgen!({
    path: "../../sdk/wit/0.1.0",
    inline: "
        package dunlin:host;

        world every {
            include dunlin:plugin/auth-plugin@0.1.0;
            include dunlin:plugin/acl-plugin@0.1.0;
            include dunlin:plugin/filter-plugin@0.1.0;
            include dunlin:plugin/bridge-plugin@0.1.0;
            include dunlin:plugin/connector-plugin@0.1.0;
        }
    ",
    world: "dunlin:host/every",
    imports: { default: trappable },
    ownership: Borrowing { duplicate_if_necessary: true },
});
