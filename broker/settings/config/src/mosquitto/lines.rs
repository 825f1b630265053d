//! Splits a mosquitto.conf into directives.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::schema::diagnostic::Diagnostic;
use crate::schema::text_file;
use crate::schema::tree::{Node, Origin, Value};

/// Maximum number of `.conf` files in an `include_dir`. More are an error.
pub const INCLUDED_FILES_MAX: usize = 1000;

/// Line of a mosquitto.conf: a directive with its argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// File that contains the line.
    pub file: Arc<Path>,
    /// Line number, starting at 1.
    pub number: u32,
    /// Name of the directive.
    pub name: String,
    /// Text after the name of the directive, without surrounding spaces.
    pub argument: String,
}

impl Line {
    /// Returns the words of the directive's argument up to a comment. Like in Mosquitto, only
    /// words, numbers and lists can be followed by a comment: texts and paths use the whole
    /// `argument`, including `#`.
    pub fn words(&self) -> impl Iterator<Item = &str> {
        words(&self.argument)
    }

    /// Returns the first word of the directive's argument, or an empty string.
    pub(crate) fn first_word(&self) -> &str {
        self.words().next().unwrap_or_default()
    }

    /// Returns the origin of configuration values that this line sets.
    pub fn origin(&self) -> Origin {
        Origin::Directive {
            file: self.file.clone(),
            line: self.number,
            name: self.name.clone(),
        }
    }

    /// Returns a configuration value with this line as its origin.
    pub(crate) fn node(&self, value: Value) -> Node {
        let origin = self.origin();
        Node { value, origin }
    }

    /// Returns the argument as a configuration value that names a file or directory.
    pub(crate) fn path(&self) -> Result<Node, String> {
        if self.argument.is_empty() {
            return Err("needs a path".into());
        }
        Ok(self.node(Value::Text(self.argument.clone())))
    }

    /// Creates an error or warning for this line.
    pub(crate) fn diagnostic(&self, text: impl Into<String>) -> Diagnostic {
        Diagnostic::at(self.origin(), text)
    }
}

/// Returns the words of a text, up to a word that starts with `#`.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split_whitespace();
    words.take_while(|word| !word.starts_with('#'))
}

/// Splits the text of a mosquitto.conf into directives. Lines that start with `#` are comments.
/// Spaces or tabs separate the name of a directive from its argument.
pub fn parse(file: &Arc<Path>, text: &str) -> Vec<Line> {
    let mut lines = Vec::new();
    // The line number cannot overflow, because `text_file` limits the size of the file.
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, argument) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        let (name, argument) = (name.to_owned(), argument.trim().to_owned());
        lines.push(Line {
            file: file.clone(),
            number,
            name,
            argument,
        });
    }
    lines
}

/// Reads a mosquitto.conf and the `.conf` files in its `include_dir`s. Included files cannot
/// include others.
pub fn read(path: &Path) -> Contents {
    let mut contents = Contents::default();
    match contents.read(path) {
        Ok(lines) => lines.into_iter().for_each(|line| contents.add_line(line)),
        Err(text) => contents.errors.push(Diagnostic::about_file(path, text)),
    }
    contents
}

/// Contents of a mosquitto.conf and its included files.
#[derive(Default)]
pub struct Contents {
    /// Directives in the order in which they apply.
    pub lines: Vec<Line>,
    /// Errors about files that cannot be read or included.
    pub errors: Vec<Diagnostic>,
    /// Warnings about invisible characters.
    pub warnings: Vec<Diagnostic>,
    /// Paths of all files and directories that were read.
    pub files: Vec<PathBuf>,
}

impl Contents {
    fn read(&mut self, path: &Path) -> Result<Vec<Line>, String> {
        self.files.push(path.to_owned());
        let text = text_file::read_text(path).map_err(|error| error.to_string())?;
        let file = path.into();
        self.warnings
            .extend(text_file::invisible_character_warning(&file, &text));
        Ok(parse(&file, &text))
    }

    fn add_line(&mut self, line: Line) {
        if line.name != "include_dir" {
            self.lines.push(line);
            return;
        }
        let directory = PathBuf::from(&line.argument);
        let found = included_files(&directory);
        // The broker also watches the directory, whose modification time changes when files are
        // added or removed.
        self.files.push(directory);
        match found {
            Ok(paths) => paths.iter().for_each(|path| self.include(&line, path)),
            Err(text) => {
                let text = format!("{}: {text}", line.argument);
                self.errors.push(line.diagnostic(text));
            }
        }
    }

    fn include(&mut self, from: &Line, path: &Path) {
        let lines = match self.read(path) {
            Ok(lines) => lines,
            Err(text) => {
                self.errors
                    .push(from.diagnostic(format!("{}: {text}", path.display())));
                return;
            }
        };
        for line in lines {
            if line.name == "include_dir" {
                let text = "only the main file may contain include_dir; move this line there";
                self.errors.push(line.diagnostic(text));
            } else {
                self.lines.push(line);
            }
        }
    }
}

/// Returns the files of an `include_dir` in the order that Mosquitto uses: alphabetically, with
/// uppercase before lowercase for the same letter.
fn included_files(directory: &Path) -> Result<Vec<PathBuf>, String> {
    if directory.as_os_str().is_empty() {
        return Err("needs a directory".into());
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(|error| text_file::describe_read_error(&error))? {
        let name = entry
            .map_err(|error| text_file::describe_read_error(&error))?
            .file_name();
        // Skips file names that are not UTF-8, because errors could not display them.
        if let Some(name) = name.to_str().filter(|name| name.ends_with(".conf")) {
            found.push(name.to_owned());
        }
        if found.len() > INCLUDED_FILES_MAX {
            return Err(format!(
                "has more than {INCLUDED_FILES_MAX} files ending in .conf"
            ));
        }
    }
    sort(&mut found);
    Ok(found.into_iter().map(|name| directory.join(name)).collect())
}

fn sort(names: &mut [String]) {
    names.sort_by_cached_key(|name| (name.to_ascii_lowercase(), name.clone()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_extra_spaces_are_ignored() {
        let text = "# comment\r\n\r\n  port\t 1883 \r\nacl_file  /a b/c \n #x\nlistener";
        let lines = parse(&Path::new("m.conf").into(), text);
        let shown: Vec<_> = lines
            .iter()
            .map(|l| (l.number, l.name.as_str(), l.argument.as_str()))
            .collect();
        assert_eq!(
            shown,
            [
                (3, "port", "1883"),
                (4, "acl_file", "/a b/c"),
                (6, "listener", "")
            ]
        );
    }

    #[test]
    fn included_files_are_sorted_like_in_mosquitto() {
        let mut names =
            ["b.conf", "A.conf", "01.conf", "a.conf", "B.conf", "00.conf"].map(String::from);
        sort(&mut names);
        assert_eq!(
            names,
            ["00.conf", "01.conf", "A.conf", "a.conf", "B.conf", "b.conf"]
        );
    }
}
