//! Finds directories on disks that are not mounted. The broker would create them on the disk of the mount point.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::broker::{Config, StoreKind};
use crate::schema::checker::Checker;
use crate::schema::links::without_links;
use crate::sections::logging::LogDestination;

pub fn check(config: &Config, checker: &mut Checker<'_>) {
    if !checker.checks_files() {
        return;
    }
    // Other systems than Linux, and many containers, lack these tables.
    let tables = ["/etc/fstab", "/proc/self/mounts"].map(fs::read_to_string);
    let [Ok(expected), Ok(mounted)] = tables else {
        return;
    };
    let unmounted = find_unmounted(&expected, &mounted);
    if unmounted.is_empty() {
        return;
    }
    let mut paths = Vec::new();
    if config.store == StoreKind::Disk {
        paths.push(("data_dir", &config.data_dir));
    }
    if let Some(directory) = &config.backup.directory {
        paths.push(("backup.directory", directory));
    }
    if let LogDestination::File(file) = &config.logging.destination {
        paths.push(("logging.destination", file));
    }
    for (key, path) in paths {
        if let Some(path) = without_links(path)
            && let Some(point) = unmounted.iter().find(|point| path.starts_with(point))
        {
            let text = format!(
                "is below {}, which /etc/fstab lists but which is not mounted, so the broker would use another disk; \
                 mount it before the broker starts",
                point.display()
            );
            // The broker would start without its sessions, users and rules. One that has always used the other disk
            // keeps starting.
            if key == "data_dir" && !has_files(&path) {
                checker.report_error(key, &text);
            } else {
                checker.report_warning(key, &text);
            }
        }
    }
}

/// Returns whether a directory exists and isn't empty. One that this user may not read counts as in use.
fn has_files(directory: &Path) -> bool {
    match fs::read_dir(directory) {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Returns the mount points that the first table has, but the second one lacks.
fn find_unmounted(expected: &str, mounted: &str) -> Vec<PathBuf> {
    let mounted = Vec::from_iter(mount_points(mounted));
    let is_missing = |point: &PathBuf| !mounted.contains(point);
    // A chroot has no entry for its root.
    let expected = mount_points(expected).filter(|point| point != Path::new("/"));
    // Mounted disks are left alone, because a network file system may hang.
    let resolved = expected
        .filter(is_missing)
        .filter_map(|point| without_links(&point));
    resolved.filter(is_missing).collect()
}

/// Returns the mount points in a table with the format of `/etc/fstab`.
fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let entries = table
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    entries
        .filter_map(|line| line.split_whitespace().nth(1))
        .filter(|point| point.starts_with('/'))
        .map(|point| point.replace("\\040", " ").into())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_empty_directory_has_no_files() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        assert!(!has_files(&data));
        fs::create_dir(&data).unwrap();
        assert!(!has_files(&data));
        assert!(has_files(directory.path()));
    }

    #[test]
    fn disks_in_fstab_that_are_not_mounted_are_found() {
        let expected = "# /dev/sdc /dunlin-old ext4\nUUID=1 / ext4 defaults 0 1\n/dev/sda2 none swap sw 0 0\n\n\
                        /dev/sdb\t/dunlin-ssd/ ext4 nofail\nnas:/a /dunlin\\040nas nfs nofail\n";
        let mounted = "/dev/sdb /dunlin-ssd ext4 rw 0 0\n";
        assert_eq!(
            find_unmounted(expected, mounted),
            [Path::new("/dunlin nas")]
        );
    }
}
