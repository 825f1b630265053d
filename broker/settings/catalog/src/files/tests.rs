//! Saves catalogs on simulated disks, and reads them after edits, damage and crashes.

use dunlin_log::MemoryDisk;

use super::preloaded::PreloadedFiles;
use super::*;
use crate::edit::create_rules;
use crate::rules::RuleRecord;

const HASH: &str = "$2b$04$......................0123456789012345678901234567890";
const LOG_COPY: &str = "access.log.copy";

fn disk() -> Arc<dyn Disk> {
    Arc::new(MemoryDisk::default())
}

fn with_users(base: &Catalog, numbers: std::ops::Range<u32>) -> Catalog {
    let names = Vec::from_iter(numbers.map(|number| format!("pump-{number}")));
    let mut next = base.next();
    next.set_users(&Vec::from_iter(
        names.iter().map(|name| (name.as_str(), HASH)),
    ));
    next.change_head(|head| head.origin = "1f".into());
    next
}

/// Returns files with 200 users in `access.json`, and 5,001 more in the log.
fn large() -> (Arc<dyn Disk>, CatalogFiles) {
    let disk = disk();
    let mut files = CatalogFiles::new(disk.clone());
    for numbers in [0..200, 200..5_200, 5_200..5_201] {
        let next = with_users(&files.saved, numbers);
        files.save(next).unwrap();
    }
    assert!(files.log_bytes > Some(PART_BYTES as u64));
    (disk, files)
}

fn content(disk: &Arc<dyn Disk>, name: &str) -> Vec<u8> {
    let file = disk.open(name).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    assert_eq!(file.read_at(0, &mut bytes).unwrap(), bytes.len());
    bytes
}

fn replace(disk: &Arc<dyn Disk>, name: &str, bytes: &[u8]) {
    dunlin_log::ignore_not_found(disk.remove(name)).unwrap();
    disk.create(name).unwrap().write_at(0, bytes).unwrap();
}

/// Edits `access.json` as the manual describes.
fn edit(disk: &Arc<dyn Disk>, from: &str, to: &str) {
    let text = String::from_utf8(content(disk, FILE)).unwrap();
    assert!(text.contains(from));
    replace(disk, FILE, text.replacen(from, to, 1).as_bytes());
    dunlin_log::ignore_not_found(disk.remove("access.json.copy")).unwrap();
}

fn load(disk: &Arc<dyn Disk>) -> io::Result<Catalog> {
    CatalogFiles::new(disk.clone()).load()
}

#[test]
fn a_small_catalog_is_complete_in_its_file() {
    let disk = disk();
    let mut files = CatalogFiles::new(disk.clone());
    let first = with_users(&Catalog::default(), 0..1);
    let second = with_users(&first, 1..2);
    files.save(first).unwrap();
    files.save(second.clone()).unwrap();
    assert_eq!(json::read(&mut &content(&disk, FILE)[..]).unwrap(), second);
    assert!(disk.open(LOG).is_err());
}

#[test]
fn a_change_of_a_large_catalog_appends_one_record_with_the_bytes_of_release_0_5() {
    let (disk, mut files) = large();
    let file = content(&disk, FILE);
    let start = files.log_bytes.unwrap() as usize;
    let mut next = files.saved.next();
    next.remove_users(&["pump-7".into()].into());
    files.save(next.clone()).unwrap();
    let record = r#"{"origin":"1f","base":3,"version":4,"is_first":true,"is_last":true,"entries":{"generation/pump-7":"","user/pump-7":""}}"#;
    let expected = format!("\t{:08x} {record}\n", crc32fast::hash(record.as_bytes()));
    assert_eq!(
        String::from_utf8_lossy(&content(&disk, LOG)[start..]),
        expected
    );
    assert_eq!(content(&disk, FILE), file);
    assert_eq!(load(&disk).unwrap(), next);
    assert_eq!(files.read(Selection::WithoutUsers).unwrap().version, 4);
}

#[test]
fn outdated_changes_are_dropped_only_after_a_change_is_durable() {
    let (disk, mut files) = large();
    for round in 0..20 {
        let mut next = files.saved.next();
        let users = Vec::from_iter(
            files
                .saved
                .user_names()
                .map(|name| (name, ["a", HASH][round % 2])),
        );
        next.set_users(&users);
        let file = files.file;
        files.save(next).unwrap();
        assert_eq!(files.file, file);
        files.compact();
        assert!(files.file.bytes + files.log_bytes.unwrap() < 3 * SLACK_BYTES);
    }
    assert_eq!(load(&disk).unwrap(), files.saved);
}

#[test]
fn one_damaged_log_is_repaired_and_two_are_refused() {
    let (disk, files) = large();
    let intact = content(&disk, LOG);
    let mut flipped = intact.clone();
    flipped[100] ^= 1;
    let first_record = intact
        .split_inclusive(|byte| *byte == b'\n')
        .next()
        .unwrap();
    for name in [LOG, LOG_COPY] {
        for damaged in [&flipped[..], &intact[..intact.len() - 9], first_record, &[]] {
            replace(&disk, name, damaged);
            assert_eq!(load(&disk).unwrap(), files.saved);
            assert_eq!(content(&disk, name), intact);
        }
        disk.remove(name).unwrap();
        assert_eq!(load(&disk).unwrap(), files.saved);
    }
    replace(&disk, LOG, &flipped);
    replace(&disk, LOG_COPY, &intact[..intact.len() - 9]);
    assert_eq!(load(&disk).unwrap_err().kind(), ErrorKind::InvalidData);
}

/// Gives the log and its copy this content, and returns the name of the one that counts as damaged.
fn damaged_log(files: &CatalogFiles, log: &[u8], copy: &[u8]) -> Option<String> {
    replace(&files.disk, LOG, log);
    replace(&files.disk, LOG_COPY, copy);
    files.damaged_log_name(&files.log().verify().unwrap().unwrap())
}

#[test]
fn an_interrupted_append_is_no_damage() {
    let (disk, mut files) = large();
    let start = content(&disk, LOG).len();
    // This change needs several records.
    files.save(with_users(&files.saved, 6_000..11_000)).unwrap();
    let log = content(&disk, LOG);
    let line_break = log[start..].iter().position(|byte| *byte == b'\n');
    let second = start + line_break.unwrap() + 1;
    assert!(second < log.len());
    for end in [start, start + 1, start + 20, second, log.len() - 9] {
        assert_eq!(damaged_log(&files, &log[..end], &log[..start]), None);
        assert_eq!(damaged_log(&files, &log, &log[..end]), None);
    }
}

#[test]
fn a_log_that_no_crash_explains_is_damaged() {
    let (disk, files) = large();
    let log = content(&disk, LOG);
    let torn = &log[..log.len() - 9];
    let mut flipped = log.clone();
    flipped[log.len() - 9] ^= 1;
    for damaged in [&flipped[..], torn, &[]] {
        assert_eq!(damaged_log(&files, damaged, &log).unwrap(), LOG);
    }
    // A copy lacks at most the last change.
    let mut flipped_and_torn = torn.to_vec();
    flipped_and_torn[100] ^= 1;
    for damaged in [&flipped[..], &flipped_and_torn[..], &log[..100], &[]] {
        assert_eq!(damaged_log(&files, &log, damaged).unwrap(), LOG_COPY);
    }
}

/// The shorter file is the only intact one here, so acknowledged changes are lost.
#[test]
fn a_short_log_does_not_hide_damage_to_the_longer_one() {
    let (disk, mut files) = large();
    let start = content(&disk, LOG).len();
    for number in [6_000, 6_001] {
        let next = with_users(&files.saved, number..number + 1);
        files.save(next).unwrap();
    }
    let log = content(&disk, LOG);
    let torn = &log[..log.len() - 9];
    assert_eq!(damaged_log(&files, torn, &log[..start]).unwrap(), LOG);
    assert_eq!(damaged_log(&files, torn, &[]).unwrap(), LOG);
    assert_eq!(damaged_log(&files, &[], torn).unwrap(), LOG_COPY);
}

#[test]
fn a_missing_log_is_damage_while_the_file_needs_one() {
    let (disk, mut files) = large();
    for has_log in [true, false] {
        files.rewrite(&files.saved.clone(), has_log).unwrap();
        replace(&disk, LOG, &[]);
        dunlin_log::ignore_not_found(disk.remove(LOG_COPY)).unwrap();
        let found = files.log().verify().unwrap().unwrap();
        assert_eq!(files.damaged_log_name(&found).is_some(), has_log);
    }
}

#[test]
fn an_interrupted_compaction_is_no_damage() {
    let (disk, mut files) = large();
    let log = content(&disk, LOG);
    files.rewrite(&files.saved.clone(), true).unwrap();
    assert_eq!(damaged_log(&files, &[], &log), None);
}

#[test]
fn a_lost_log_is_noticed_until_the_file_is_complete() {
    let (disk, mut files) = large();
    assert!(content(&disk, FILE).starts_with(b"{\n  \"format\": 3,"));
    files.log().remove().unwrap();
    assert!(
        load(&disk)
            .unwrap_err()
            .to_string()
            .starts_with("access.log is missing")
    );

    files.close().unwrap();
    assert!(content(&disk, FILE).starts_with(b"{\n  \"format\": 1,"));
    assert_eq!(load(&disk).unwrap(), files.saved);
}

#[test]
fn a_file_from_a_backup_gets_none_of_the_later_changes() {
    let (disk, mut files) = large();
    let saved = files.saved.clone();
    files.save(with_users(&saved, 9_000..9_001)).unwrap();
    let mut backup = Vec::new();
    json::write_for_backup(&saved, &mut backup).unwrap();
    replace(&disk, FILE, &backup);
    disk.remove("access.json.copy").unwrap();
    assert_eq!(load(&disk).unwrap(), saved);
    assert!(disk.open("access.log.replaced").is_ok());
}

#[test]
fn a_change_that_a_crash_has_interrupted_leaves_no_trace() {
    let (disk, _) = large();
    let log = content(&disk, LOG);
    replace(
        &disk,
        LOG,
        log.split_inclusive(|byte| *byte == b'\n').next().unwrap(),
    );
    replace(&disk, LOG_COPY, b"");
    let mut files = CatalogFiles::new(disk.clone());
    let next = with_users(&files.load().unwrap(), 9_000..9_001);
    files.save(next).unwrap();
    assert_eq!(load(&disk).unwrap().user_count(), 201);
}

#[test]
fn a_log_that_a_rewrite_has_left_behind_changes_nothing() {
    let (disk, mut files) = large();
    let log = content(&disk, LOG);
    files.close().unwrap();
    assert_eq!(
        json::read(&mut &content(&disk, FILE)[..]).unwrap(),
        files.saved
    );
    replace(&disk, LOG, &log);
    let next = with_users(&files.load().unwrap(), 9_000..9_001);
    files.save(next.clone()).unwrap();
    assert_eq!(load(&disk).unwrap(), next);
}

#[test]
fn an_edit_is_combined_with_the_later_changes() {
    let (disk, mut files) = large();
    let edited = String::from_utf8(content(&disk, FILE))
        .unwrap()
        .replace("\"pump-7\"", "\"valve\"");
    replace(&disk, FILE, edited.as_bytes());
    files.close().unwrap();
    let catalog = load(&disk).unwrap();
    assert!(
        catalog.has_user("valve") && !catalog.has_user("pump-7") && catalog.has_user("pump-5200")
    );

    replace(&disk, FILE, edited.replace(HASH, "secret").as_bytes());
    let error = load(&disk).unwrap_err().to_string();
    assert!(
        error.starts_with("user \"pump-0\"") && !error.contains("secret"),
        "{error}"
    );
}

#[test]
fn the_log_never_replaces_a_rule_that_was_added_by_hand() {
    let rule = |access: &str| RuleRecord {
        clients: "all".into(),
        user: None,
        access: access.into(),
        topic: "plant/#".into(),
    };
    let (disk, mut files) = large();
    let mut next = files.saved.next();
    create_rules(&mut next, &[rule("read")]).unwrap();
    files.save(next).unwrap();

    let mut file: serde_json::Value = serde_json::from_slice(&content(&disk, FILE)).unwrap();
    let mut add_by_hand = |id: &str| {
        file["document"]["rules"] = serde_json::json!({ id: rule("deny") });
        replace(&disk, FILE, file.to_string().as_bytes());
        dunlin_log::ignore_not_found(disk.remove("access.json.copy")).unwrap();
    };
    add_by_hand("1");
    let error = load(&disk).unwrap_err().to_string();
    assert!(error.contains("an ID above 1"), "{error}");
    add_by_hand("2");
    let rules = Vec::from_iter(load(&disk).unwrap().rules().into_values());
    assert_eq!(rules, [rule("read"), rule("deny")]);
}

#[test]
fn an_invalid_record_loads_only_if_the_copy_shows_that_it_is_no_edit() {
    let disk = disk();
    let mut catalog = with_users(&Catalog::default(), 0..1);
    catalog.set_users(&[("valve", "invalid")]);
    let mut files = CatalogFiles::new(disk.clone());
    files.save(catalog.clone()).unwrap();
    assert_eq!(load(&disk).unwrap(), catalog);

    disk.remove("access.json.copy").unwrap();
    let error = load(&disk).unwrap_err().to_string();
    assert_eq!(error, "user \"valve\": the password is not hashed");
}

#[test]
fn an_older_file_is_damage_unless_its_copy_is_deleted() {
    let (disk, mut files) = large();
    let older = content(&disk, FILE);
    files.close().unwrap();
    let next = with_users(&files.saved, 9_000..9_001);
    files.save(next.clone()).unwrap();
    replace(&disk, FILE, &older);
    assert_eq!(load(&disk).unwrap(), next);

    replace(&disk, FILE, &older);
    disk.remove("access.json.copy").unwrap();
    assert_eq!(load(&disk).unwrap_err().kind(), ErrorKind::InvalidData);
    edit(&disk, "\"format\": 3", "\"format\": 2");
    assert_eq!(load(&disk).unwrap().user_count(), 200);
    assert!(content(&disk, LOG).is_empty() && disk.open("access.log.replaced").is_ok());
}

#[test]
fn an_edited_version_stops_every_start_until_it_is_restored() {
    // The log leads from version 1 to 3.
    for version in [0, 2, 3, 4] {
        let (disk, files) = large();
        let edited = format!("\"version\": {version}");
        edit(&disk, "\"version\": 1", &edited);
        // The first attempt writes a new copy, which must not make the edit acceptable.
        for _ in 0..2 {
            let error = load(&disk).unwrap_err().to_string();
            assert!(error.contains("continues `version` 1 "), "{error}");
        }
        assert!(files.read(Selection::All).is_err());
        edit(&disk, &edited, "\"version\": 1");
        assert_eq!(load(&disk).unwrap(), files.saved);
    }
}

#[test]
fn a_crash_before_a_compaction_clears_the_log_stops_no_start() {
    let (disk, mut files) = large();
    let log = content(&disk, LOG);
    let saved = files.saved.clone();
    files.rewrite(&saved, true).unwrap();
    replace(&disk, LOG, &log);
    assert_eq!(files.read(Selection::WithoutUsers).unwrap().version, 3);
    assert_eq!(load(&disk).unwrap(), saved);
    assert!(content(&disk, LOG).is_empty());
}

#[test]
fn the_catalog_of_a_cluster_replaces_files_that_do_not_fit() {
    let (disk, _) = large();
    edit(&disk, "\"version\": 1", "\"version\": 2");
    let mut files = CatalogFiles::new(disk.clone());
    assert!(files.load().is_err());
    let shared = with_users(&Catalog::default(), 0..300);
    files.save(shared.clone()).unwrap();
    assert_eq!(load(&disk).unwrap(), shared);
}

fn preload(disk: &Arc<dyn Disk>, logged: &Catalog) -> Option<(CatalogFiles, Catalog)> {
    let preloaded = PreloadedFiles::load(CatalogFiles::new(disk.clone()));
    preloaded.unwrap().complete(logged)
}

#[test]
fn preloaded_files_with_the_users_of_the_cluster_are_continued() {
    let (disk, earlier) = large();
    let file = content(&disk, FILE);
    let mut logged = earlier.saved.next();
    logged.set_bridge_id("cloud", "pi");
    let (mut files, catalog) = preload(&disk, &logged).unwrap();
    assert_eq!(catalog, earlier.saved);
    files.save(logged.clone()).unwrap();
    assert_eq!(content(&disk, FILE), file);
    assert_eq!(load(&disk).unwrap(), logged);
}

#[test]
fn preloaded_files_with_outdated_users_stay_intact_until_they_are_replaced() {
    let (disk, earlier) = large();
    let logged = with_users(&earlier.saved, 6_000..6_001);
    let (mut files, catalog) = preload(&disk, &logged).unwrap();
    assert_eq!(catalog.version, earlier.saved.version);
    assert!(catalog.has_user("pump-6000"));
    files.compact();
    files.close().unwrap();
    assert_eq!(files.read(Selection::All).unwrap(), earlier.saved);
    files.save(logged.clone()).unwrap();
    assert_eq!(load(&disk).unwrap(), logged);
}

#[test]
fn preloaded_files_do_not_take_users_that_would_hide_their_own() {
    let (disk, earlier) = large();
    let mut other_cluster = with_users(&earlier.saved, 6_000..6_001);
    other_cluster.change_head(|head| head.origin = "2e".into());
    assert!(preload(&disk, &other_cluster).is_none());

    edit(&disk, "\"pump-7\":", "\"valve\":");
    assert!(preload(&disk, &earlier.saved).is_none());
}
