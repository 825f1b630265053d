//! Format of backup files, version 1. All numbers are little endian.
//!
//! ```text
//! file  = magic[8] version:u32 manifest data* end
//! frame = kind:u8 length:u32 crc:u32 body[length]
//! ```
//!
//! | Kind | Frame | Body |
//! |---|---|---|
//! | 1 | `manifest` | [`Manifest`](crate::Manifest) as JSON, with the names and lengths of all entries |
//! | 2 | `data` | The next 256 KiB of an entry, or its rest |
//! | 3 | `end` | Empty |
//! | 4 | Failure | Reason as text. Replaces all remaining frames if the broker cannot complete the backup. |
//!
//! `crc` is the CRC-32 (IEEE) of the whole file up to the end of the frame, without the `crc` fields. It therefore also
//! detects frames that are missing or in the wrong place.
//!
//! A file is written and verified in one pass, so it can go through pipes. The position of each byte of an entry follows
//! from the manifest. A new kind of entry needs a new version, because readers must not ignore data.

pub(crate) mod archive;
pub(crate) mod frames;
pub(crate) mod manifest;
pub(crate) mod verify;
