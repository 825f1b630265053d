//! Encodes the frames of a backup file.

use crc32fast::Hasher;

use super::manifest::Manifest;

/// Length of the body of a data frame, except for the last one of an entry.
pub const CHUNK_BYTES: usize = 256 * 1024;

pub(super) const MAGIC: [u8; 8] = *b"dunlnbak";
pub(super) const VERSION: u32 = 1;
/// Length of a frame without its body.
pub(super) const HEADER_BYTES: usize = 9;

pub(super) const MANIFEST: u8 = 1;
pub(super) const DATA: u8 = 2;
pub(super) const END: u8 = 3;
pub(super) const FAILURE: u8 = 4;

/// Encodes a backup file. Each method returns the next bytes of the file.
pub struct Encoder(Hasher);

impl Encoder {
    /// Starts a file. Call [`Encoder::data`] with all [`chunks`] of each entry, then [`Encoder::end`].
    pub fn start(manifest: &Manifest) -> (Self, Vec<u8>) {
        let mut bytes = [&MAGIC[..], &VERSION.to_le_bytes()].concat();
        let mut encoder = Encoder(Hasher::new());
        encoder.0.update(&bytes);
        let json = serde_json::to_vec(manifest).expect("strings and numbers are valid JSON");
        bytes.extend(encoder.frame(MANIFEST, &json));
        (encoder, bytes)
    }

    /// Adds the next chunk of an entry.
    pub fn data(&mut self, chunk: &[u8]) -> Vec<u8> {
        debug_assert!((1..=CHUNK_BYTES).contains(&chunk.len()));
        self.frame(DATA, chunk)
    }

    /// Completes the file.
    pub fn end(mut self) -> Vec<u8> {
        self.frame(END, &[])
    }

    /// Ends a file that cannot be completed, so that its reader learns the reason.
    pub fn fail(mut self, reason: &str) -> Vec<u8> {
        self.frame(FAILURE, reason.as_bytes())
    }

    fn frame(&mut self, kind: u8, body: &[u8]) -> Vec<u8> {
        let mut frame = Vec::with_capacity(HEADER_BYTES + body.len());
        frame.push(kind);
        frame.extend((body.len() as u32).to_le_bytes());
        self.0.update(&frame);
        self.0.update(body);
        frame.extend(self.0.clone().finalize().to_le_bytes());
        frame.extend_from_slice(body);
        frame
    }
}

/// Returns the offset and length of each chunk of an entry with this length.
pub fn chunks(bytes: u64) -> impl Iterator<Item = (u64, usize)> {
    let offsets = (0..bytes).step_by(CHUNK_BYTES);
    offsets.map(move |offset| (offset, (bytes - offset).min(CHUNK_BYTES as u64) as usize))
}
