//! Deleted tenants. Release 0.4.0 has recorded them only as entries of the audit trail, which can be displaced.

use std::io;
use std::path::Path;

use dunlin_log::Records;
use dunlin_os::{directory, private};
use dunlin_topic::tenant;
use serde_json::Value;

use super::listing::{content_of, paths_in};

/// Creates the file `deleted-TIME-TENANT` for each deletion in the directory of the audit trail.
pub fn record_deletions(audit: &Path) -> io::Result<()> {
    for path in paths_in(audit)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with("changes-") {
            continue;
        }
        let bytes = content_of(&path)?.unwrap_or_default();
        for record in Records::new(&bytes[..], bytes.len()) {
            if let Some(name) = record?.content.and_then(|json| deletion_file(&json)) {
                private::open_or_create(&audit.join(name))?;
                directory::sync(audit)?;
            }
        }
    }
    Ok(())
}

/// Returns the name of the file for a record, if that is about a successful deletion.
fn deletion_file(json: &[u8]) -> Option<String> {
    let record: Value = serde_json::from_slice(json).ok()?;
    let entry = &record["entry"];
    let name = entry["request"].as_str()?.strip_prefix("DELETE tenants/")?;
    let at = entry["at"].as_u64()?;
    // The name becomes part of a path.
    (entry["status"] == 200 && tenant::is_name(name)).then(|| format!("deleted-{at}-{name}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use dunlin_log::write_record;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_successful_deletions_get_a_file() {
        let audit = tempfile::tempdir().unwrap();
        let mut bytes = b"damaged\n".to_vec();
        for (request, status) in [
            ("DELETE tenants/acme", 200),
            ("DELETE tenants/zenith", 409),
            ("DELETE tenants/../x", 200),
            ("DELETE users/ada", 200),
        ] {
            let record = json!({ "entry": { "at": 7, "request": request, "status": status } });
            write_record(&mut bytes, record.to_string().as_bytes()).unwrap();
        }
        let expected = ["changes-00000001.v1", "deleted-7-acme"];
        let expected = expected.map(|name| audit.path().join(name));
        fs::write(&expected[0], bytes).unwrap();
        for _ in 0..2 {
            record_deletions(audit.path()).unwrap();
            let mut paths = paths_in(audit.path()).unwrap();
            paths.sort();
            assert_eq!(paths, expected);
        }
    }
}
