//! JSON files that have a second copy with a checksum, so that a damaged file or copy can be repaired from the other.
//!
//! The file itself stays plain JSON, which older releases and operators can read and replace. `NAME.copy` has the line
//! `dunlin-copy 1 CRC32`, followed by the same content.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use dunlin_log::{is_unreadable, replace_file};
use parking_lot::Mutex;
use serde::de::IgnoredAny;

const MAGIC: &str = "dunlin-copy 1 ";
/// Length of the first line of a copy.
const HEADER_BYTES: usize = MAGIC.len() + 9;
/// Maximum size of a file. The largest document of managed users needs about half of it.
const MAX_FILE_BYTES: u64 = 128 << 20;
/// Maximum number of changed bytes for which a file with valid JSON and unchanged length counts as damaged, and not as
/// edited. Damage to more bytes would break the JSON syntax.
const MAX_DAMAGED_BYTES: usize = 16;

/// Held while files are written, so that healing never undoes a change.
static WRITING: Mutex<()> = Mutex::new(());

/// A file and its copy. All methods block on the disk.
pub struct ProtectedFile {
    pub path: PathBuf,
    /// Validates the content of the file. Only called if there is no intact copy, or the file was replaced since the copy
    /// was written.
    pub validate: fn(&[u8]) -> io::Result<()>,
    /// Returns whether the first content is an earlier state of the second one.
    pub is_older: fn(&[u8], &[u8]) -> bool,
}

/// Result of comparing a file with its copy.
pub struct Verified {
    /// The intact content. `None` if neither the file nor its copy exists.
    pub content: Option<Vec<u8>>,
    /// Path of the file or of its copy, if one of them is damaged or lost.
    pub damaged: Option<PathBuf>,
    has_current_copy: bool,
}

impl ProtectedFile {
    /// Returns whether the file or its copy exists.
    pub fn exists(&self) -> bool {
        self.path.is_file() || copy_path(&self.path).is_file()
    }

    /// Compares the file with its `.copy`, and returns the content of whichever is intact. Writes nothing.
    ///
    /// # Errors
    /// The file or its copy cannot be opened, or both are damaged ([`ErrorKind::InvalidData`]).
    pub fn verify(&self) -> io::Result<Verified> {
        let file = read(&self.path)?;
        let copy = read(&copy_path(&self.path))?;
        let parts = copy
            .as_ref()
            .and_then(|copy| copy.split_at_checked(HEADER_BYTES));
        let (first_line, copied) = parts.unwrap_or_default();
        let is_copy_intact = first_line == header(copied);
        if is_copy_intact
            && !file.as_ref().is_some_and(|file| {
                was_rewritten_on_purpose(file, copied) && !(self.is_older)(file, copied)
            })
        {
            return Ok(Verified {
                damaged: (file.as_deref() != Some(copied)).then(|| self.path.clone()),
                content: Some(copied.to_vec()),
                has_current_copy: true,
            });
        }
        let is_copy_damaged = copy.is_some() && !is_copy_intact;
        if let Some(file) = &file {
            (self.validate)(file)?;
            let is_confirmed = first_line == header(file) || file == copied;
            if first_line.starts_with(MAGIC.as_bytes())
                && file.len() == copied.len()
                && is_copy_damaged
                && !is_confirmed
            {
                return Err(invalid_data("the file and its copy are damaged"));
            }
        } else if is_copy_damaged {
            return Err(invalid_data("the file is missing, and its copy is damaged"));
        }
        Ok(Verified {
            content: file,
            damaged: is_copy_damaged.then(|| copy_path(&self.path)),
            has_current_copy: false,
        })
    }

    /// Finds the intact content, and rewrites the file or copy that is damaged or outdated. Keeps a damaged file as
    /// `NAME.damaged`.
    ///
    /// # Errors
    /// A file cannot be opened or written, or neither the file nor its copy is intact.
    pub fn heal(&self) -> io::Result<Verified> {
        let _writing = WRITING.lock();
        let verified = self.verify()?;
        let Some(content) = &verified.content else {
            return Ok(verified);
        };
        if !verified.has_current_copy {
            write_copy(&self.path, content)?;
        } else if verified.damaged.is_some() {
            ignore_not_found(fs::rename(
                &self.path,
                self.path.with_extension("json.damaged"),
            ))?;
            replace_file(&self.path, content)?;
        }
        Ok(verified)
    }

    /// Replaces the file and its copy, even if `is_older` ranks `content` before the current content. [`write()`] is
    /// not safe in that case: after a crash between its two writes, the new file would count as outdated, and the old
    /// copy would be restored.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn replace(&self, content: &[u8]) -> io::Result<()> {
        let previous = read(&self.path);
        if !matches!(previous, Ok(Some(previous)) if (self.is_older)(content, &previous)) {
            return write(&self.path, content);
        }
        // Write the copy first. Otherwise, a crash in between would leave a file that looks older than its copy, and that
        // would count as damaged.
        let _writing = WRITING.lock();
        update_copy(&self.path, content)?;
        replace_file(&self.path, content)
    }

    /// Removes the file and its copy, if they exist.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn remove(&self) -> io::Result<()> {
        let _writing = WRITING.lock();
        // The copy goes first, because a copy without its file counts as damage.
        ignore_not_found(fs::remove_file(copy_path(&self.path)))?;
        ignore_not_found(fs::remove_file(&self.path))
    }

    /// Returns the intact content of the file or of its copy, at startup. Also tries to repair whichever of the two is
    /// damaged, and only logs it if that fails.
    ///
    /// # Errors
    /// Fails like [`ProtectedFile::verify`].
    pub fn load(&self) -> io::Result<Option<Vec<u8>>> {
        let verified = self.verify()?;
        if let Some(damaged) = &verified.damaged {
            tracing::warn!(
                path = %damaged.display(),
                "a file is damaged, outdated or missing, using its intact copy: check the disk. If you have edited or \
                 deleted NAME.json on purpose, delete NAME.json.copy first and repeat the change, because the broker \
                 restores the file from that copy"
            );
        }
        if let Err(error) = self.heal() {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "cannot rewrite this file or its redundant .copy file; the intact content is in use, and the next \
                 background check of data_dir (scrub) tries again"
            );
        }
        Ok(verified.content)
    }
}

/// Replaces a file and its copy. Only their owner can read them.
///
/// # Errors
/// The file cannot be written.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let _writing = WRITING.lock();
    replace_file(path, content)?;
    update_copy(path, content)
}

/// Writes the copy of a file. If that fails, removes the copy, so that an outdated copy cannot undo a change.
fn update_copy(path: &Path, content: &[u8]) -> io::Result<()> {
    write_copy(path, content).or_else(|error| {
        tracing::warn!(
            path = %path.display(),
            %error,
            "cannot write the redundant .copy of this file, so the change is only saved in the file itself; the next \
             background check of data_dir (scrub) writes the copy again"
        );
        ignore_not_found(fs::remove_file(copy_path(path)))
    })
}

/// Treats the removal of a missing file as a success.
pub(crate) fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Returns whether a file differs from its copy because a person or an older release has written it.
fn was_rewritten_on_purpose(file: &[u8], copied: &[u8]) -> bool {
    let changed = file.iter().zip(copied).filter(|(one, other)| one != other);
    let is_rewritten = file.len() != copied.len() || changed.count() > MAX_DAMAGED_BYTES;
    // Check UTF-8 separately, because parsing into `IgnoredAny` doesn't validate the encoding of strings.
    is_rewritten
        && str::from_utf8(file).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

fn write_copy(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut copy = header(content);
    copy.extend_from_slice(content);
    replace_file(&copy_path(path), &copy)
}

fn header(content: &[u8]) -> Vec<u8> {
    format!("{MAGIC}{:08x}\n", crc32fast::hash(content)).into_bytes()
}

fn copy_path(path: &Path) -> PathBuf {
    path.with_extension("json.copy")
}

/// Reads a file. Returns `None` if it is missing, and only its start if it is too large or has an unreadable sector.
fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) if !is_unreadable(&error) => Err(error),
        _ => Ok(Some(bytes)),
    }
}

fn invalid_data(problem: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = br#"["ada"]"#;
    const COPY: &[u8] = b"dunlin-copy 1 1db132d9\n[\"ada\"]";

    fn written(directory: &Path) -> ProtectedFile {
        let path = directory.join("names.json");
        write(&path, CONTENT).unwrap();
        ProtectedFile {
            path,
            validate: |bytes| Ok(serde_json::from_slice::<Vec<String>>(bytes).map(drop)?),
            is_older: |_, _| false,
        }
    }

    #[test]
    fn each_file_heals_the_other() {
        let directory = tempfile::tempdir().unwrap();
        let file = written(directory.path());
        for (path, intact) in [(file.path.clone(), CONTENT), (copy_path(&file.path), COPY)] {
            for at in 0..intact.len() {
                let mut flipped = intact.to_vec();
                flipped[at] ^= 1;
                for damaged in [&flipped[..], &intact[..at]] {
                    fs::write(&path, damaged).unwrap();
                    let healed = file.heal().unwrap();
                    assert_eq!(healed.content.unwrap(), CONTENT);
                    assert_eq!(healed.damaged.unwrap(), path);
                    assert_eq!(fs::read(&path).unwrap(), intact);
                }
            }
            fs::remove_file(&path).unwrap();
            assert_eq!(file.load().unwrap().unwrap(), CONTENT);
            assert_eq!(fs::read(&path).unwrap(), intact);
        }
    }

    #[test]
    fn damage_to_both_files_is_an_error_until_both_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let file = written(directory.path());
        let paths = [file.path.clone(), copy_path(&file.path)];
        for (path, name) in paths.iter().zip(["aea", "cda"]) {
            fs::write(path, fs::read_to_string(path).unwrap().replace("ada", name)).unwrap();
        }
        for path in paths {
            assert_eq!(file.load().unwrap_err().kind(), ErrorKind::InvalidData);
            fs::remove_file(path).unwrap();
        }
        assert_eq!(file.load().unwrap(), None);
    }

    #[test]
    fn a_valid_replacement_is_accepted_and_protected() {
        let directory = tempfile::tempdir().unwrap();
        let file = written(directory.path());
        fs::write(&file.path, "{}").unwrap();
        assert!(file.load().is_err());
        fs::write(&file.path, "[]").unwrap();
        assert_eq!(file.heal().unwrap().damaged, None);
        fs::remove_file(&file.path).unwrap();
        assert_eq!(file.load().unwrap().unwrap(), b"[]");
    }
}
