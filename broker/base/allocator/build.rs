//! Build script. Compiles the allocator.

use std::path::Path;

/// Compiles the sources of `libmimalloc-sys` with an option for which that crate has no feature.
///
/// By default, mimalloc keeps blocks of 84 to 512 KiB in pages of 4 MiB for each thread and size class, and returns a page
/// only when all its blocks are free. A node with large messages then holds tens of MiB that it doesn't use. With the
/// option, each block above 64 KiB is returned separately. `CFLAGS` in `.cargo/config.toml` could set it too, but
/// `cargo install --git` doesn't read that file.
///
/// A crate's libraries precede those of its dependencies, so the linker takes this copy and skips the other one.
fn main() {
    let variable = |name| std::env::var(name).unwrap_or_else(|_| panic!("Cargo must set {name}"));
    let headers = variable("DEP_MIMALLOC_INCLUDE_DIR");
    let mut build = cc::Build::new();
    build
        .file(Path::new(&headers).with_file_name("src").join("static.c"))
        .include(&headers)
        .define("MI_ENABLE_LARGE_PAGES", "0")
        .opt_level(3)
        .warnings(false);
    // The other options are those of a release build of `libmimalloc-sys`.
    build
        .define("MI_DEBUG", "0")
        .define("MI_BUILD_RELEASE", None)
        .define("NDEBUG", None);
    if variable("CARGO_CFG_TARGET_ENV") == "msvc" {
        build.cpp(true).std("c++17");
        build.flag("/TP").flag("/Zc:__cplusplus");
    } else if variable("CARGO_CFG_TARGET_FAMILY") == "unix" {
        build.flag_if_supported("-ftls-model=initial-exec");
    }
    build.compile("dunlin_mimalloc");
}
