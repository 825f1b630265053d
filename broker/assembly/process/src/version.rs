//! Version and commit of this program and of other nodes.

/// Version of this program, such as `0.2.0`.
pub const NUMBER: &str = env!("CARGO_PKG_VERSION");

/// Version for display, such as `0.2.0 (5baadb12ac2c 2026-12-24)`. If the commit is unknown, as in debug builds,
/// contains only the number. This text is also sent to other nodes of the cluster.
pub const TEXT: &str = env!("DUNLIN_VERSION");

/// Commit that this program was built from, or `unknown`.
pub const COMMIT: &str = env!("DUNLIN_COMMIT");

/// Version of the Rust compiler that built this program.
pub const RUST: &str = env!("DUNLIN_RUST");

/// Returns the commit that this program was built from, if it is known.
pub fn commit() -> Option<&'static str> {
    split(TEXT).1
}

/// Splits a version for display into its number and commit.
pub fn split(text: &str) -> (&str, Option<&str>) {
    match text.split_once(" (") {
        Some((number, rest)) => (number, rest.split([' ', ')']).next()),
        None => (text, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_a_number_and_perhaps_a_commit() {
        let of_release = "0.2.0 (5baadb12ac2c 2026-12-24)";
        assert_eq!(split(of_release), ("0.2.0", Some("5baadb12ac2c")));
        assert_eq!(
            split("0.2.0 (5baadb12ac2c)"),
            ("0.2.0", Some("5baadb12ac2c"))
        );
        // A build from an unknown commit has only the number.
        assert_eq!(split("0.1.0"), ("0.1.0", None));
        assert_eq!(split(TEXT).0, NUMBER);
    }
}
