//! Writes tar archives in the POSIX format ustar. They have no times or owners, so equal files give equal bytes.

const BLOCK_BYTES: usize = 512;
const MAX_PATH_BYTES: usize = 100;
/// Largest size that fits into the 11 octal digits of its field.
const MAX_FILE_BYTES: u64 = (1 << 33) - 1;

/// Returns an archive of files that all users may read. Each file is given as its path and its content.
pub fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (path, content) in files {
        bytes.extend_from_slice(&header(path, content.len()));
        bytes.extend_from_slice(content);
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
    }
    // Two empty blocks end the archive.
    bytes.resize(bytes.len() + 2 * BLOCK_BYTES, 0);
    bytes
}

fn header(path: &str, size_bytes: usize) -> [u8; BLOCK_BYTES] {
    debug_assert!(path.len() <= MAX_PATH_BYTES);
    debug_assert!(size_bytes as u64 <= MAX_FILE_BYTES);
    let mut block = [0; BLOCK_BYTES];
    put(&mut block, 0, path);
    put(&mut block, 100, "0000644"); // mode
    put(&mut block, 108, "0000000"); // user
    put(&mut block, 116, "0000000"); // group
    put(&mut block, 124, &format!("{size_bytes:011o}"));
    put(&mut block, 136, "00000000000"); // modification time
    put(&mut block, 148, "        "); // the checksum counts its own field as spaces
    put(&mut block, 156, "0"); // regular file
    put(&mut block, 257, "ustar");
    put(&mut block, 263, "00"); // version of the format
    let checksum: u32 = block.iter().copied().map(u32::from).sum();
    put(&mut block, 148, &format!("{checksum:06o}\0"));
    block
}

fn put(block: &mut [u8; BLOCK_BYTES], offset: usize, text: &str) {
    block[offset..offset + text.len()].copy_from_slice(text.as_bytes());
}
