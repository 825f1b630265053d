//! Private files, such as those with keys or join tokens: readable only by their owner, and replaced atomically.

use std::io;
use std::path::Path;

/// Writes `directory/name`, replacing an existing file atomically.
pub fn write(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = directory.join(name);
    dunlin_log::replace_file(&path, text.as_bytes())
        .map_err(|error| error_with_path(&path, "write", &error))
}

/// Reads `directory/name`. Returns `None` if the file doesn't exist.
pub(crate) fn read(directory: &Path, name: &str) -> io::Result<Option<String>> {
    let path = directory.join(name);
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error_with_path(&path, "read", &error)),
    }
}

/// Decodes the first intact one of two files with the same content. Returns `None` if neither exists.
pub(crate) fn read_first_intact<T>(
    directory: &Path,
    [first, second]: [&str; 2],
    decode: impl Fn(&str) -> io::Result<T>,
) -> io::Result<Option<T>> {
    let load = |name: &str| {
        let decoded = read(directory, name)?.map(|text| decode(&text));
        let damaged = |error| {
            io::Error::other(format!(
                "{}/{name} is damaged ({error})",
                directory.display()
            ))
        };
        decoded.transpose().map_err(damaged)
    };
    match load(first) {
        Ok(None) => load(second),
        Err(error) => load(second).ok().flatten().map(Some).ok_or(error),
        intact => intact,
    }
}

fn error_with_path(path: &Path, verb: &str, error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("cannot {verb} {}: {error}", path.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        assert_eq!(read(path, "key").expect("no file"), None);
        for text in ["one", "two"] {
            write(path, "key", text).expect("written");
            assert_eq!(read(path, "key").expect("read").as_deref(), Some(text));
        }
    }

    #[test]
    fn an_error_names_the_file() {
        let error = write(Path::new("/nowhere"), "key", "").expect_err("no directory");
        assert!(error.to_string().starts_with("cannot write /nowhere/key: "));
    }
}
