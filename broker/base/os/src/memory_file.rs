//! Files that have a path, but exist only for this process.

use std::fs::File;
use std::io;

use crate::file::FileExt;

/// A file that disappears when it is dropped. On Linux, it is only in memory. Elsewhere, it is a private temporary file,
/// which a crash leaves behind.
pub struct MemoryFile {
    file: File,
    path: String,
}

impl MemoryFile {
    pub fn new() -> io::Result<Self> {
        cfg_select! {
            target_os = "linux" => {
                use std::os::fd::AsRawFd;
                let file = File::from(rustix::fs::memfd_create("dunlin", rustix::fs::MemfdFlags::CLOEXEC)?);
                let path = format!("/proc/self/fd/{}", file.as_raw_fd());
                Ok(Self { file, path })
            }
            _ => {
                let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
                let path = std::env::temp_dir().join(format!("dunlin-{number:016x}"));
                let path = path.to_str().ok_or(io::ErrorKind::InvalidFilename)?.to_owned();
                let file = crate::private::create_new(path.as_ref())?;
                Ok(Self { file, path })
            }
        }
    }

    /// Returns the path at which this process can open the file.
    pub fn path(&self) -> &str {
        &self.path
    }

    pub fn set_content(&self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, 0)?;
        self.file.set_len(bytes.len() as u64)
    }
}

#[cfg(not(target_os = "linux"))]
impl Drop for MemoryFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = self.path, %error, "cannot remove a temporary file, leaving it in place");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reader_gets_the_whole_current_content() {
        let file = MemoryFile::new().unwrap();
        for text in ["longer", "short", "short"] {
            file.set_content(text.as_bytes()).unwrap();
            assert_eq!(std::fs::read_to_string(file.path()).unwrap(), text);
        }
    }
}
