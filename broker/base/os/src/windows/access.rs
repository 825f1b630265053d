//! Access control lists of private files and directories.

use std::ffi::c_void;
use std::fs::File;
use std::io;
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::path::Path;
use std::{ptr, slice};

use windows_sys::Win32::Foundation::{
    GENERIC_READ, GENERIC_WRITE, HANDLE, INVALID_HANDLE_VALUE, LocalFree,
};
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, GetSecurityInfo,
    SDDL_REVISION_1, SE_FILE_OBJECT,
};
use windows_sys::Win32::Security::{
    ACCESS_ALLOWED_ACE, ACE_HEADER, ACL, DACL_SECURITY_INFORMATION, GetAce, GetTokenInformation,
    OWNER_SECURITY_INFORMATION, PSID, SECURITY_ATTRIBUTES, SetKernelObjectSecurity, TOKEN_QUERY,
    TOKEN_USER, TokenUser,
};
use windows_sys::Win32::Storage::FileSystem::{
    CREATE_NEW, CreateDirectoryW, CreateFileW, FILE_ATTRIBUTE_NORMAL, FILE_SHARE_DELETE,
    FILE_SHARE_READ, FILE_SHARE_WRITE, OPEN_ALWAYS, ReOpenFile, WRITE_DAC,
};
use windows_sys::Win32::System::SystemServices::{ACCESS_ALLOWED_ACE_TYPE, ACCESS_DENIED_ACE_TYPE};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

use super::ffi::{self, wide, wide_path};
use super::files::open_permissions;

const SYSTEM: &str = "S-1-5-18";
const ADMINISTRATORS: &str = "S-1-5-32-544";
/// The account `NT SERVICE\dunlin`, as `sc showsid dunlin` prints it. It is derived from the name, and the same everywhere.
const SERVICE: &str = "S-1-5-80-2546533548-3098510861-3675872805-1459541286-2645259001";
/// Sharing mode of the standard library, with which open files can be renamed and removed.
const SHARE_ALL: u32 = FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE;

#[derive(Clone, Copy)]
pub enum Creation {
    New,
    IfMissing,
}

/// Opens a file for reading and writing. A new file is private from the start.
pub fn open_file(path: &Path, creation: Creation) -> io::Result<File> {
    let path = wide_path(path)?;
    let descriptor = descriptor_for(&trusted_accounts()?, "")?;
    let disposition = match creation {
        Creation::New => CREATE_NEW,
        Creation::IfMissing => OPEN_ALWAYS,
    };
    // SAFETY: The path ends with NUL, and the attributes and their descriptor outlive the call.
    let handle = unsafe {
        CreateFileW(
            path.as_ptr(),
            GENERIC_READ | GENERIC_WRITE,
            SHARE_ALL,
            &attributes(&descriptor),
            disposition,
            FILE_ATTRIBUTE_NORMAL,
            ptr::null_mut(),
        )
    };
    // SAFETY: The handle is new.
    unsafe { into_file(handle) }
}

/// Creates a private directory, whose entries inherit its permissions.
pub fn create_directory(path: &Path) -> io::Result<()> {
    create_directory_for(&trusted_accounts()?, path)
}

/// Creates a directory that is private to the service and all administrators.
pub fn create_service_directory(path: &Path) -> io::Result<()> {
    create_directory_for(&[SYSTEM, ADMINISTRATORS, SERVICE].map(String::from), path)
}

fn create_directory_for(accounts: &[String], path: &Path) -> io::Result<()> {
    let path = wide_path(path)?;
    let descriptor = descriptor_for(accounts, "OICI")?;
    // SAFETY: The path ends with NUL, and the attributes and their descriptor outlive the call.
    ffi::check(unsafe { CreateDirectoryW(path.as_ptr(), &attributes(&descriptor)) })
}

/// Checks that only trusted accounts own a file or have access to it.
pub fn check(file: &File) -> io::Result<()> {
    let trusted = trusted_accounts()?;
    let permissions = Permissions::read(file)?;
    let owner = permissions.owner()?;
    if !trusted.contains(&owner) {
        return Err(io::Error::other(format!("owned by user {owner}")));
    }
    match permissions
        .admitted()?
        .iter()
        .find(|account| !trusted.contains(account))
    {
        Some(other) => Err(io::Error::other(format!(
            "accessible to other users ({other})"
        ))),
        None => Ok(()),
    }
}

/// Gives `new` the access control list of `old`.
pub fn copy(old: &Path, new: &File) -> io::Result<()> {
    let permissions = Permissions::read(&open_permissions(&old.canonicalize()?)?)?;
    // Files are opened without the right to change their permissions.
    // SAFETY: The given handle is open, and the returned one is new.
    let new = unsafe { into_file(ReOpenFile(new.as_raw_handle(), WRITE_DAC, SHARE_ALL, 0)) }?;
    // Microsoft recommends `SetSecurityInfo` for files, because it applies inheritance. The copy must be exact, though, and
    // under Wine that call adds the directory's entries even to a protected list.
    // SAFETY: The handle is open, and the descriptor is valid.
    ffi::check(unsafe {
        SetKernelObjectSecurity(
            new.as_raw_handle(),
            DACL_SECURITY_INFORMATION,
            permissions.descriptor.0,
        )
    })
}

/// # Safety
/// `handle` must be the result of the last call, and have no other owner.
unsafe fn into_file(handle: HANDLE) -> io::Result<File> {
    if handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: The handle is open, and has no other owner.
    Ok(unsafe { File::from_raw_handle(handle) })
}

/// Memory that Windows has allocated for a result.
struct Allocated(*mut c_void);

impl Drop for Allocated {
    fn drop(&mut self) {
        // SAFETY: The memory came from `LocalAlloc`, and has no other owner.
        unsafe { LocalFree(self.0) };
    }
}

/// Security descriptor of a file, with pointers to two of its parts.
struct Permissions {
    descriptor: Allocated,
    owner: PSID,
    list: *mut ACL,
}

impl Permissions {
    fn read(file: &File) -> io::Result<Self> {
        let mut descriptor = ptr::null_mut();
        let mut owner = ptr::null_mut();
        let mut list = ptr::null_mut();
        // SAFETY: The handle is open, and there is a valid pointer for each requested part.
        let code = unsafe {
            GetSecurityInfo(
                file.as_raw_handle(),
                SE_FILE_OBJECT,
                OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION,
                &raw mut owner,
                ptr::null_mut(),
                &raw mut list,
                ptr::null_mut(),
                &raw mut descriptor,
            )
        };
        if code != 0 {
            return Err(io::Error::from_raw_os_error(code.cast_signed()));
        }
        Ok(Self {
            descriptor: Allocated(descriptor),
            owner,
            list,
        })
    }

    fn owner(&self) -> io::Result<String> {
        if self.owner.is_null() {
            return Err(io::Error::other(
                "accessible to all users, because the file system has no owners",
            ));
        }
        // SAFETY: The SID is part of the descriptor.
        unsafe { format_sid(self.owner) }
    }

    /// Returns the accounts that have any permission.
    fn admitted(&self) -> io::Result<Vec<String>> {
        // SAFETY: The list is null or part of the descriptor.
        let Some(list) = (unsafe { self.list.as_ref() }) else {
            return Ok(vec!["everyone".into()]);
        };
        let mut accounts = Vec::new();
        for index in 0..list.AceCount {
            let mut entry = ptr::null_mut();
            // SAFETY: The list has this entry, which starts with a header that tells its type.
            unsafe {
                ffi::check(GetAce(self.list, index.into(), &raw mut entry))?;
                match u32::from((*entry.cast::<ACE_HEADER>()).AceType) {
                    ACCESS_DENIED_ACE_TYPE => {}
                    ACCESS_ALLOWED_ACE_TYPE => {
                        let sid = &raw mut (*entry.cast::<ACCESS_ALLOWED_ACE>()).SidStart;
                        accounts.push(format_sid(sid.cast())?);
                    }
                    other => accounts.push(format!("entry of type {other}")),
                }
            }
        }
        Ok(accounts)
    }
}

fn trusted_accounts() -> io::Result<[String; 4]> {
    Ok([
        current_user()?,
        SYSTEM.into(),
        ADMINISTRATORS.into(),
        SERVICE.into(),
    ])
}

/// Returns a descriptor that gives these accounts all rights, and inherits none. `inheritance` has the flags for the
/// entries of a directory.
fn descriptor_for(accounts: &[String], inheritance: &str) -> io::Result<Allocated> {
    let entries = accounts
        .iter()
        .map(|account| format!("(A;{inheritance};FA;;;{account})"));
    let text = wide(format!("D:P{}", String::from_iter(entries)));
    let mut descriptor = ptr::null_mut();
    // SAFETY: The text ends with NUL, and each other pointer is valid or null.
    ffi::check(unsafe {
        ConvertStringSecurityDescriptorToSecurityDescriptorW(
            text.as_ptr(),
            SDDL_REVISION_1,
            &raw mut descriptor,
            ptr::null_mut(),
        )
    })?;
    Ok(Allocated(descriptor))
}

fn attributes(descriptor: &Allocated) -> SECURITY_ATTRIBUTES {
    SECURITY_ATTRIBUTES {
        nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
        lpSecurityDescriptor: descriptor.0,
        bInheritHandle: 0,
    }
}

fn current_user() -> io::Result<String> {
    let mut token = ptr::null_mut();
    // Room for a `TOKEN_USER` and the longest SID, which has 68 bytes.
    let mut buffer = [0_u64; 16];
    let mut length = size_of_val(&buffer) as u32;
    // SAFETY: The token is a new handle. The buffer is aligned and has `length` bytes, and the SID is a part of it.
    unsafe {
        ffi::check(OpenProcessToken(
            GetCurrentProcess(),
            TOKEN_QUERY,
            &raw mut token,
        ))?;
        let token = OwnedHandle::from_raw_handle(token);
        let user = buffer.as_mut_ptr().cast::<TOKEN_USER>();
        ffi::check(GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            user.cast(),
            length,
            &raw mut length,
        ))?;
        format_sid((*user).User.Sid)
    }
}

/// # Safety
/// `sid` must point to a security identifier.
unsafe fn format_sid(sid: PSID) -> io::Result<String> {
    let mut text = ptr::null_mut();
    // SAFETY: The caller passes a valid SID, and the result is an allocated text that ends with NUL.
    unsafe {
        ffi::check(ConvertSidToStringSidW(sid, &raw mut text))?;
        let _allocated = Allocated(text.cast());
        let length = (0..).take_while(|at| *text.add(*at) != 0).count();
        Ok(String::from_utf16_lossy(slice::from_raw_parts(
            text, length,
        )))
    }
}
