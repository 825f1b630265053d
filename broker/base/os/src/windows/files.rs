//! Files and directories.

use std::fs::{File, TryLockError};
use std::io;
use std::os::windows::fs::{FileExt as _, OpenOptionsExt};
use std::os::windows::io::AsRawHandle;
use std::path::Path;
use std::ptr;

use windows_sys::Win32::Foundation::{
    ERROR_CRC, ERROR_DATA_CHECKSUM_ERROR, ERROR_FILE_CORRUPT, ERROR_IO_DEVICE, ERROR_LOCK_VIOLATION,
};
use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, FILE_ADD_FILE, FILE_ADD_SUBDIRECTORY, FILE_FLAG_BACKUP_SEMANTICS,
    FILE_FLAG_OPEN_REPARSE_POINT, FILE_LIST_DIRECTORY, FILE_READ_ATTRIBUTES, FILE_TYPE_DISK,
    GetDiskFreeSpaceExW, GetFileInformationByHandle, GetFileType, LOCKFILE_EXCLUSIVE_LOCK,
    LOCKFILE_FAIL_IMMEDIATELY, LockFileEx, READ_CONTROL,
};
use windows_sys::Win32::System::IO::OVERLAPPED;

use super::ffi::{check, wide_path};

pub const LOST_DATA_ERRORS: [i32; 4] = [
    ERROR_CRC as i32,
    ERROR_DATA_CHECKSUM_ERROR as i32,
    ERROR_FILE_CORRUPT as i32,
    ERROR_IO_DEVICE as i32,
];

/// Reads and writes at offsets, like the trait of the same name on Unix. Unlike there, they move the file's position.
pub trait FileExt {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;
    fn read_exact_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(into, offset)
    }

    fn read_exact_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < into.len() {
            match self.seek_read(&mut into[done..], offset + done as u64)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => done += count,
            }
        }
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < bytes.len() {
            match self.seek_write(&bytes[done..], offset + done as u64)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                count => done += count,
            }
        }
        Ok(())
    }
}

/// Opens a directory so that `FlushFileBuffers` accepts it, which needs the right to add files or subdirectories.
pub fn open_directory(path: &Path) -> io::Result<File> {
    let open_with = |right| {
        open(
            path,
            FILE_LIST_DIRECTORY | right,
            FILE_FLAG_BACKUP_SEMANTICS,
        )
    };
    match open_with(FILE_ADD_FILE) {
        // Users may only create subdirectories in the root of the system's drive.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            open_with(FILE_ADD_SUBDIRECTORY)
        }
        opened => opened,
    }
}

pub fn open_for_metadata(path: &Path) -> io::Result<File> {
    open(path, FILE_READ_ATTRIBUTES, FILE_FLAG_BACKUP_SEMANTICS)
}

/// Opens a file, directory or link for reading its owner and its access control list.
pub fn open_permissions(path: &Path) -> io::Result<File> {
    open(
        path,
        READ_CONTROL,
        FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT,
    )
}

pub fn open_without_following(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(FILE_FLAG_OPEN_REPARSE_POINT)
        .open(path)
}

pub fn is_on_disk(file: &File) -> bool {
    // SAFETY: The handle is open.
    unsafe { GetFileType(file.as_raw_handle()) == FILE_TYPE_DISK }
}

pub fn free_and_total_bytes(directory: &Path) -> io::Result<(u64, u64)> {
    // The path of a network share must end with a separator.
    let path = wide_path(&directory.join(""))?;
    let mut free = 0;
    let mut total = 0;
    // SAFETY: The path ends with NUL, and each other pointer is valid or null.
    check(unsafe {
        GetDiskFreeSpaceExW(
            path.as_ptr(),
            &raw mut free,
            &raw mut total,
            ptr::null_mut(),
        )
    })?;
    Ok((free, total))
}

/// Returns the serial number of a file's volume, and the file's index there.
pub fn volume_and_index(file: &File) -> io::Result<(u64, u64)> {
    let mut found = BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: The handle is open, and the pointer is valid.
    check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &raw mut found) })?;
    let index = u64::from(found.nFileIndexHigh) << 32 | u64::from(found.nFileIndexLow);
    Ok((found.dwVolumeSerialNumber.into(), index))
}

#[derive(Clone, Copy)]
pub enum LockMode {
    Exclusive,
    TryExclusive,
    TryShared,
}

/// Locks a byte far beyond the end of a file, because nobody else can read a locked range.
pub fn lock_byte_after_content(file: &File, mode: LockMode) -> Result<(), TryLockError> {
    let flags = match mode {
        LockMode::Exclusive => LOCKFILE_EXCLUSIVE_LOCK,
        LockMode::TryExclusive => LOCKFILE_EXCLUSIVE_LOCK | LOCKFILE_FAIL_IMMEDIATELY,
        LockMode::TryShared => LOCKFILE_FAIL_IMMEDIATELY,
    };
    let mut position = OVERLAPPED::default();
    position.Anonymous.Anonymous.OffsetHigh = 1 << 30;
    // SAFETY: The handle is open and synchronous, so the call doesn't use `position` after it returns.
    match check(unsafe { LockFileEx(file.as_raw_handle(), flags, 0, 1, 0, &raw mut position) }) {
        Err(error) if error.raw_os_error() == Some(ERROR_LOCK_VIOLATION as i32) => {
            Err(TryLockError::WouldBlock)
        }
        locked => locked.map_err(TryLockError::Error),
    }
}

fn open(path: &Path, access: u32, flags: u32) -> io::Result<File> {
    File::options()
        .access_mode(access)
        .custom_flags(flags)
        .open(path)
}
