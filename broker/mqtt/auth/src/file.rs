//! Reads password and ACL files with a size limit, and reports errors with file and line.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use dunlin_text::decode::decode;

use crate::invisible::find_invisible;

/// Problem with a password or ACL file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileError {
    /// Path of the file as configured.
    pub file: PathBuf,
    /// Line number starting at 1, or `None` if the problem concerns the whole file.
    pub line: Option<usize>,
    /// Description of the problem, usually with a solution. Never contains a password or hash.
    pub problem: String,
}

impl FileError {
    pub(crate) fn new(file: &Path, problem: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: None,
            problem: problem.into(),
        }
    }

    pub(crate) fn at_line(file: &Path, line: usize, problem: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: Some(line),
            problem: problem.into(),
        }
    }

    pub(crate) fn io(file: &Path, doing: &str, error: &io::Error) -> Self {
        Self::new(file, format!("cannot {doing}: {error}"))
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}: {}", self.file.display(), self.problem),
            None => write!(f, "{}: {}", self.file.display(), self.problem),
        }
    }
}

impl std::error::Error for FileError {}

/// Reads a text file of at most `max_bytes`, in any form that [`decode`] accepts.
pub(crate) fn read_text(file: &Path, max_bytes: u64) -> Result<String, FileError> {
    let bytes = dunlin_os::file::read(file, max_bytes).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => FileError::new(
            file,
            format!(
                "larger than the maximum of {max_bytes} bytes; check that it is the right file"
            ),
        ),
        _ => FileError::io(file, "read it", &error),
    })?;
    let text = decode(&bytes).map_err(|error| FileError::new(file, error.to_string()))?;
    // A line with an invisible character is often valid but means something else: `topic deny a` with a no-break space
    // denies nothing.
    if let Some((line, problem)) = find_invisible(&text) {
        let problem = FileError::at_line(file, line, problem);
        tracing::warn!(%problem, "a password or ACL file contains an invisible character, using it anyway");
    }
    Ok(text)
}

/// Returns the trimmed lines and their numbers, without empty lines and comments.
pub(crate) fn meaningful_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Quotes text for an error message. Escapes control characters and truncates long text.
pub(crate) fn quote(text: &str) -> String {
    const MAX_CHARS: usize = 60;
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn large_and_undecodable_files_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("acl");
        fs::write(&file, "12345").unwrap();
        assert_eq!(read_text(&file, 5).unwrap(), "12345");
        fs::write(&file, "\u{FEFF}12").unwrap();
        assert_eq!(read_text(&file, 5).unwrap(), "12");
        fs::write(&file, "12345").unwrap();
        let error = read_text(&file, 4).unwrap_err();
        assert!(
            error.problem.contains("larger than the maximum of 4 bytes"),
            "{error}"
        );

        fs::write(&file, b"# a\ruser j\xF6rg\r").unwrap();
        let error = read_text(&file, 100).unwrap_err();
        assert!(error.problem.contains("line 2 is not UTF-8"), "{error}");

        let error = read_text(&folder.path().join("absent"), 1).unwrap_err();
        assert!(
            error.to_string().contains("absent: cannot read it"),
            "{error}"
        );
    }

    #[test]
    fn comments_and_blank_lines_are_counted_but_skipped() {
        let lines: Vec<_> = meaningful_lines("# a\n\n  b \r\n   # c\nd").collect();
        assert_eq!(lines, [(3, "b"), (5, "d")]);
    }

    #[test]
    fn quoted_text_is_short_and_printable() {
        assert_eq!(quote("a\u{7}"), "\"a\\u{7}\"");
        assert_eq!(quote(&"ä".repeat(100)).chars().count(), 60 + 2 + 3);
    }
}
