//! Access to files: reads with a limit or at offsets, their disk space, and their identity.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::num::NonZeroU64;
#[cfg(unix)]
pub use std::os::unix::fs::FileExt;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

#[cfg(windows)]
pub use crate::windows::files::FileExt;

/// Path for which [`open`] returns the standard input on all systems.
pub const STANDARD_INPUT: &str = "/dev/stdin";

/// Numbers that tell a file from all others that exist on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    pub file_system: u64,
    pub number: u64,
}

/// Opens a file for reading, or the standard input for [`STANDARD_INPUT`].
pub fn open(path: &Path) -> io::Result<File> {
    if cfg!(windows) && path == Path::new(STANDARD_INPUT) {
        return standard_input();
    }
    File::open(path)
}

/// Reads all of the file that [`open`] returns, like [`read_open`].
pub fn read(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    read_open(open(path)?, max_bytes)
}

/// Reads an open file to its end. Fails with [`ErrorKind::FileTooLarge`] if it has more than `max_bytes`. A regular file is
/// refused before it is read, and a pipe when it exceeds the limit.
pub fn read_open(file: File, max_bytes: u64) -> io::Result<Vec<u8>> {
    let too_large = || {
        let limit = if max_bytes.is_multiple_of(1 << 20) {
            format!("{} MiB", max_bytes >> 20)
        } else {
            format!("{max_bytes} bytes")
        };
        io::Error::new(ErrorKind::FileTooLarge, format!("larger than {limit}"))
    };
    let mut bytes = Vec::new();
    if is_regular(&file) {
        let size = file.metadata()?.len();
        if size > max_bytes {
            return Err(too_large());
        }
        bytes.reserve_exact(size as usize);
    }
    // A regular file can grow meanwhile, or report no size, as in `/proc`.
    if file.take(max_bytes + 1).read_to_end(&mut bytes)? as u64 > max_bytes {
        return Err(too_large());
    }
    Ok(bytes)
}

/// Opens a file for reading in a directory that others may control: follows no link, and doesn't block on a pipe.
pub fn open_without_following(path: &Path) -> io::Result<File> {
    cfg_select! {
        unix => File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path),
        windows => crate::windows::files::open_without_following(path),
    }
}

/// Opens a log file for appending. On Unix, only the owner and its group can read a new one.
pub fn open_log(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.create(true).append(true);
    #[cfg(unix)]
    options.mode(0o640);
    options.open(path)
}

/// Returns the standard input as a file.
pub fn standard_input() -> io::Result<File> {
    duplicate(io::stdin())
}

/// Returns the standard output as a file. Unlike [`io::stdout`], it reports every failed write.
pub fn standard_output() -> io::Result<File> {
    duplicate(io::stdout())
}

/// Returns whether an open file is a regular one, and no pipe or terminal.
pub fn is_regular(file: &File) -> bool {
    // On Windows, the metadata of a pipe can look like that of a file.
    #[cfg(windows)]
    if !crate::windows::files::is_on_disk(file) {
        return false;
    }
    file.metadata().is_ok_and(|found| found.is_file())
}

/// Extends a file from its length `start` to `end`, and allocates the space, so that writing there cannot fail on a full
/// disk. Does nothing if the file system cannot allocate space in advance.
pub fn extend_allocated(file: &File, start: u64, end: u64) -> io::Result<()> {
    debug_assert!(start < end);
    cfg_select! {
        target_os = "linux" => loop {
            use rustix::io::Errno;
            match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), start, end - start) {
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP) => return Ok(()),
                result => return Ok(result?),
            }
        },
        target_os = "macos" => match crate::macos::allocate_after_end(file, end - start) {
            Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) => Ok(()),
            result => result.and_then(|()| file.set_len(end)),
        },
        // NTFS allocates all of a file that is neither sparse nor compressed.
        windows => file.set_len(end),
    }
}

/// Whether a file keeps the space of [`hold_space`] while its length is zero, so that copies of it need no space.
pub const CAN_EMPTY_FILES_HOLD_SPACE: bool = cfg!(target_os = "linux");

/// Makes a file without content occupy `bytes` of its disk.
pub fn hold_space(file: &File, bytes: u64) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes)?),
        _ => {
            file.set_len(0)?;
            extend_allocated(file, 0, bytes)
        }
    }
}

/// Returns the disk space that a file occupies.
pub fn occupied_bytes(file: &Metadata) -> u64 {
    cfg_select! {
        unix => file.blocks() * 512,
        windows => file.len(),
    }
}

/// Drops the first `bytes` of a file from the cache, or all of it, so that the next reads reach the device. Only Linux can.
pub fn evict(file: &File, bytes: Option<NonZeroU64>) {
    cfg_select! {
        // If the file system doesn't support this, the cached content is read.
        target_os = "linux" => _ = rustix::fs::fadvise(file, 0, bytes, rustix::fs::Advice::DontNeed),
        _ => _ = (file, bytes),
    }
}

/// Keeps reads from writing the file's access time to the disk. Only Linux can, and only for the file's owner.
pub fn skip_access_times(file: &File) {
    cfg_select! {
        target_os = "linux" => _ = rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::NOATIME),
        _ => _ = file,
    }
}

/// Returns the ID of a file or directory. Follows links.
pub fn id(path: &Path) -> io::Result<FileId> {
    let (file_system, number) = cfg_select! {
        unix => path.metadata().map(|found| (found.dev(), found.ino()))?,
        windows => crate::windows::files::volume_and_index(&crate::windows::files::open_for_metadata(path)?)?,
    };
    Ok(FileId {
        file_system,
        number,
    })
}

/// Returns the ID of an open file. No other file gets this ID while the file is open, even if it is deleted.
pub fn id_of_open(file: &File) -> io::Result<FileId> {
    let (file_system, number) = cfg_select! {
        unix => file.metadata().map(|found| (found.dev(), found.ino()))?,
        windows => crate::windows::files::volume_and_index(file)?,
    };
    Ok(FileId {
        file_system,
        number,
    })
}

/// Returns a number that stays the same when a file is renamed or the machine restarts, but differs for a copy of the file.
pub fn identity(file: &File) -> io::Result<u64> {
    cfg_select! {
        unix => {
            use std::time::UNIX_EPOCH;
            let metadata = file.metadata()?;
            // A copy can get the inode number of the deleted original file, but has a different creation time.
            let created = metadata.created().unwrap_or(UNIX_EPOCH);
            let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
            Ok(metadata.ino() ^ created.as_nanos() as u64)
        }
        // An index of NTFS includes a count of its reuses.
        windows => crate::windows::files::volume_and_index(file).map(|(_, index)| index),
    }
}

/// Returns whether an open file has lost its last name. Only Unix can tell.
pub fn is_unlinked(file: &File) -> bool {
    cfg_select! {
        unix => file.metadata().is_ok_and(|found| found.nlink() == 0),
        windows => {
            _ = file;
            false
        }
    }
}

/// Whether an error means that the device or the file system has lost the data.
pub fn is_unreadable(error: &io::Error) -> bool {
    let codes = cfg_select! {
        target_os = "linux" => [libc::EIO, libc::EBADMSG, libc::EUCLEAN],
        target_os = "macos" => [libc::EIO, libc::EBADMSG],
        windows => crate::windows::files::LOST_DATA_ERRORS,
    };
    error
        .raw_os_error()
        .is_some_and(|code| codes.contains(&code))
}

#[cfg(unix)]
fn duplicate(stream: impl std::os::fd::AsFd) -> io::Result<File> {
    Ok(stream.as_fd().try_clone_to_owned()?.into())
}

#[cfg(windows)]
fn duplicate(stream: impl std::os::windows::io::AsHandle) -> io::Result<File> {
    Ok(stream.as_handle().try_clone_to_owned()?.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn allocating_keeps_the_content_and_adds_zeros() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"ab", 1).unwrap();
        extend_allocated(&file, 3, 1 << 16).unwrap();
        let mut start = [9; 4];
        file.read_exact_at(&mut start, 0).unwrap();
        assert_eq!(&start, b"\0ab\0");
        assert_eq!(file.metadata().unwrap().len(), 1 << 16);
        assert_eq!(file.read_at(&mut start, 1 << 16).unwrap(), 0);
        assert!(file.read_exact_at(&mut start, (1 << 16) - 1).is_err());
    }

    #[test]
    fn an_oversized_file_is_refused_before_it_is_read() {
        let mut file = tempfile::tempfile().unwrap();
        file.set_len(5).unwrap();
        // Both handles have the same position.
        let error = read_open(file.try_clone().unwrap(), 4).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
        assert_eq!(error.to_string(), "larger than 4 bytes");
        assert_eq!(io::Seek::stream_position(&mut file).unwrap(), 0);
        assert_eq!(read_open(file, 5).unwrap(), [0; 5]);
    }

    #[test]
    fn a_pipe_is_read_up_to_the_limit() {
        let read_pipe = |max_bytes| {
            let (reader, mut writer) = io::pipe().unwrap();
            io::Write::write_all(&mut writer, b"12345").unwrap();
            drop(writer);
            read_open(duplicate(reader).unwrap(), max_bytes)
        };
        assert_eq!(read_pipe(5).unwrap(), b"12345");
        assert_eq!(read_pipe(4).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn a_pipe_is_no_regular_file() {
        let (reader, _writer) = io::pipe().unwrap();
        assert!(!is_regular(&duplicate(reader).unwrap()));
        assert!(is_regular(&tempfile::tempfile().unwrap()));
    }

    #[test]
    fn a_file_holds_space_after_it_is_closed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("reserve");
        hold_space(&File::create(&path).unwrap(), 1 << 20).unwrap();
        assert!(occupied_bytes(&path.metadata().unwrap()) >= 1 << 20);
    }

    #[test]
    fn a_renamed_file_is_the_same_and_a_copy_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let [first, renamed, copy] = ["a", "b", "c"].map(|name| directory.path().join(name));
        let of = |path| identity(&File::open(path).unwrap()).unwrap();
        fs::write(&first, "one").unwrap();
        let original = of(&first);
        fs::rename(&first, &renamed).unwrap();
        fs::write(&renamed, "two").unwrap();
        fs::copy(&renamed, &copy).unwrap();
        assert_eq!(of(&renamed), original);
        assert_ne!(of(&copy), original);
        assert_ne!(id(&copy).unwrap(), id(&renamed).unwrap());
        let opened = File::open(&copy).unwrap();
        assert_eq!(id_of_open(&opened).unwrap(), id(&copy).unwrap());
        let file_system = id(directory.path()).unwrap().file_system;
        assert_eq!(id(&copy).unwrap().file_system, file_system);
    }
}
