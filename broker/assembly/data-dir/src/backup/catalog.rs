//! The entry of a backup with the catalog.

use std::io::{self, ErrorKind, Write};

use dunlin_backup::{ACCESS_ENTRY, CHUNK_BYTES, Entry};
use dunlin_catalog::Catalog;
use dunlin_catalog::json::write_for_backup;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::spawn_blocking;

/// A catalog in a backup. The manifest needs its length first, so it is encoded twice instead of being kept in memory.
pub struct CatalogEntry {
    catalog: Catalog,
    bytes: u64,
}

impl CatalogEntry {
    /// Measures a catalog, which blocks for seconds if it is large.
    pub fn new(catalog: Catalog) -> Self {
        let mut entry = CatalogEntry { catalog, bytes: 0 };
        let mut bytes = 0;
        let counted = entry.write_chunks(|chunk| {
            bytes += chunk.len() as u64;
            Ok(())
        });
        counted.expect("strings and numbers are valid JSON, and counting cannot fail");
        entry.bytes = bytes;
        entry
    }

    /// Returns the name and length for the manifest.
    pub fn entry(&self) -> Entry {
        Entry {
            name: ACCESS_ENTRY.into(),
            bytes: self.bytes,
        }
    }

    /// Passes the body of each data frame to `emit`.
    ///
    /// # Errors
    /// `emit` fails.
    pub fn write_chunks(&self, emit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut out = Chunker {
            chunk: Vec::with_capacity(CHUNK_BYTES),
            emit,
        };
        write_for_backup(&self.catalog, &mut out)?;
        (out.emit)(&out.chunk)
    }

    /// Encodes the chunks on another thread, which ends early if the receiver is dropped.
    pub(super) fn into_chunks(self) -> Receiver<Vec<u8>> {
        let (sender, receiver) = channel(1);
        spawn_blocking(move || {
            self.write_chunks(|chunk| {
                let sent = sender.blocking_send(chunk.to_vec());
                sent.map_err(|_| ErrorKind::BrokenPipe.into())
            })
        });
        receiver
    }
}

/// Writer that emits a full chunk when more bytes follow, so the last chunk remains and is never empty.
struct Chunker<F> {
    chunk: Vec<u8>,
    emit: F,
}

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for Chunker<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_BYTES && !bytes.is_empty() {
            (self.emit)(&self.chunk)?;
            self.chunk.clear();
        }
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dunlin_backup::chunks;

    use super::*;

    fn with_hash_of(bytes: usize) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.entries.set("user/ada", &"x".repeat(bytes));
        catalog
    }

    #[tokio::test]
    async fn the_chunks_have_the_lengths_that_the_manifest_implies() {
        let rest = CatalogEntry::new(with_hash_of(1)).bytes as usize - 1;
        for bytes in [rest + 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            let catalog = with_hash_of(bytes - rest);
            let mut expected = Vec::new();
            write_for_backup(&catalog, &mut expected).unwrap();
            let entry = CatalogEntry::new(catalog);
            assert_eq!(entry.entry().bytes, bytes as u64);
            let mut received = entry.into_chunks();
            for (offset, length) in chunks(bytes as u64) {
                let chunk = received.recv().await.unwrap();
                assert_eq!(chunk, &expected[offset as usize..][..length]);
            }
            assert_eq!(received.recv().await, None);
        }
    }
}
