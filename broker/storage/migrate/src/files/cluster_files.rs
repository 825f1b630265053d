//! Small files in a directory `cluster`.
//!
//! | Release | Old form |
//! |---|---|
//! | 0.1.0 | A join token has no `token-nodes`, and admits one node |
//! | Up to 0.3.0 | No file has a copy |
//! | 0.4.0 | A copy has the content, followed by its 64-bit FNV-1a hash in little endian |

use std::path::Path;
use std::{fs, io};

use dunlin_log::{ProtectedFile, replace_file};

use super::listing::content_of;

/// Files whose copy has a checksum.
const PROTECTED_FILES: [&str; 8] = [
    "displaced",
    "instance",
    "members",
    "port",
    "returning",
    "roster",
    "token",
    "token-nodes",
];

pub fn convert(cluster: &Path) -> io::Result<()> {
    if !cluster.is_dir() {
        return Ok(());
    }
    for name in PROTECTED_FILES {
        convert_copy(&cluster.join(name))?;
    }
    // Keys and signatures verify these files, so their copies are plain.
    for name in ["authority.pem", "node.pem"] {
        let copy = cluster.join(format!("{name}.copy"));
        if !copy.exists()
            && let Some(content) = content_of(&cluster.join(name))?
        {
            replace_file(&copy, &content)?;
        }
    }
    let count = ProtectedFile::at(cluster.join("token-nodes"));
    if ProtectedFile::at(cluster.join("token")).exists() && !count.exists() {
        count.write_bytes(b"1")?;
    }
    Ok(())
}

fn convert_copy(path: &Path) -> io::Result<()> {
    let file = ProtectedFile::at(path);
    let copy_path = path.with_extension("copy");
    let Some(copy) = content_of(&copy_path)? else {
        return content_of(path)?.map_or(Ok(()), |content| file.write_bytes(&content));
    };
    if let Some((content, hash)) = copy.split_last_chunk()
        && fnv(content) == u64::from_le_bytes(*hash)
    {
        return file.write_bytes(content);
    }
    // Release 0.4.0 leaves a torn copy if it crashes during the first write of a file.
    if !path.exists() && !copy.starts_with(b"dunlin-copy") {
        fs::remove_file(copy_path)?;
    }
    Ok(())
}

fn fnv(bytes: &[u8]) -> u64 {
    let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, add)
}

#[cfg(test)]
mod tests {
    use dunlin_log::FileState;
    use tempfile::TempDir;

    use super::*;

    const OLD_COPY: &[u8] = b"foobar\xe8\x67\x39\xf7\x71\x41\x94\x85";
    const NEW_COPY: &[u8] = b"dunlin-copy 1 9ef61f95\nfoobar";

    /// Returns a directory with these files after two conversions.
    fn converted(files: &[(&str, &[u8])]) -> TempDir {
        let cluster = tempfile::tempdir().unwrap();
        for (name, content) in files {
            fs::write(cluster.path().join(name), content).unwrap();
        }
        convert(cluster.path()).unwrap();
        convert(cluster.path()).unwrap();
        cluster
    }

    fn verified(cluster: &TempDir, name: &str) -> Option<(FileState, Vec<u8>)> {
        let found = ProtectedFile::at(cluster.path().join(name)).verify();
        let found = found.unwrap()?;
        Some((found.state, found.to_vec().unwrap()))
    }

    #[test]
    fn each_old_form_gets_a_current_copy() {
        let cases: [&[(&str, &[u8])]; 5] = [
            &[("port", b"foobar")],
            &[("port", b"foobar"), ("port.copy", OLD_COPY)],
            &[("port", b"foo"), ("port.copy", OLD_COPY)],
            &[("port.copy", OLD_COPY)],
            // The conversion was interrupted before it has replaced the copy.
            &[
                ("port.copy", OLD_COPY),
                ("port.new", b"foobar"),
                ("port.copy.new", b"dun"),
            ],
        ];
        for files in cases {
            let found = verified(&converted(files), "port");
            assert_eq!(found, Some((FileState::Intact, b"foobar".to_vec())));
        }
    }

    #[test]
    fn a_conversion_that_has_only_replaced_the_copy_loses_nothing() {
        let cluster = converted(&[("port.copy", NEW_COPY), ("port.new", b"foobar")]);
        let expected = (FileState::Interrupted, b"foobar".to_vec());
        assert_eq!(verified(&cluster, "port"), Some(expected));
    }

    #[test]
    fn a_damaged_file_never_replaces_its_current_copy() {
        let cluster = converted(&[("port", b"foo"), ("port.copy", NEW_COPY)]);
        let expected = (FileState::Damaged, b"foobar".to_vec());
        assert_eq!(verified(&cluster, "port"), Some(expected));
    }

    #[test]
    fn a_torn_first_write_is_undone() {
        let cluster = converted(&[("port.copy", &OLD_COPY[..9])]);
        assert_eq!(verified(&cluster, "port"), None);
    }

    #[test]
    fn a_token_without_a_count_admits_one_node() {
        let count = |cluster: TempDir| verified(&cluster, "token-nodes").map(|found| found.1);
        assert_eq!(count(converted(&[])), None);
        assert_eq!(count(converted(&[("token", b"t")])).unwrap(), b"1");
        let counted = converted(&[("token", b"t"), ("token-nodes", b"4")]);
        assert_eq!(count(counted).unwrap(), b"4");
    }
}
