//! Tests the format of `bans.json`, which is also the response of `GET /api/v1/bans` between nodes.

use std::fs;

use super::*;

/// Example of `bans.json` in the current format. Files written by the first releases have no `since_at`.
const FILE: &str = r#"[
  {
    "kind": "client",
    "value": "pump",
    "until_at": null,
    "reason": "by the operator",
    "by": "ada",
    "since_at": 5
  },
  {
    "kind": "user",
    "value": "bob",
    "until_at": 4102444800000,
    "reason": "too many logins",
    "by": null,
    "since_at": 5
  },
  {
    "kind": "address",
    "value": "192.0.2.7",
    "until_at": null,
    "reason": "by the operator",
    "by": "ada",
    "since_at": 5
  },
  {
    "kind": "device",
    "value": "pump@192.0.2.7",
    "until_at": null,
    "reason": "by the operator",
    "by": "ada",
    "since_at": 5
  },
  {
    "kind": "filter",
    "value": "tenant=acme&property=fw=1.*",
    "until_at": null,
    "reason": "by the operator",
    "by": "ada",
    "since_at": 5
  }
]"#;

fn write(path: &Path, records: &[BanRecord]) -> io::Result<()> {
    file_with_redundant_copy(path).write_bytes(&to_json(records))
}

fn bans() -> Vec<(BanTarget, Ban)> {
    let address = "192.0.2.7".parse().expect("an address");
    let manual = |who| {
        let ban = Ban {
            until: None,
            reason: "by the operator".into(),
            operator: Some("ada".into()),
            tenant: None,
            updated_at: WallTime(5),
            version: 5,
        };
        (who, ban)
    };
    let automatic = Ban {
        until: Some(WallTime(4_102_444_800_000)),
        reason: "too many logins".into(),
        operator: None,
        tenant: None,
        updated_at: WallTime(5),
        version: 5,
    };
    let bans = vec![
        manual(BanTarget::Client("pump".into())),
        (BanTarget::User("bob".into()), automatic),
        manual(BanTarget::Address(address)),
        manual(BanTarget::Device("pump".into(), address)),
        manual(BanTarget::parse("filter", "tenant=acme&property=fw=1.*").expect("a filter")),
    ];
    for (who, _) in &bans {
        match who {
            // When you add a kind of ban, add an example to `FILE`. Older releases ignore bans of a new kind.
            BanTarget::Client(_)
            | BanTarget::User(_)
            | BanTarget::Address(_)
            | BanTarget::Device(..)
            | BanTarget::Filter(_) => {}
        }
    }
    bans
}

#[test]
fn the_file_format_is_stable() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("bans.json");
    let entries = bans();
    let entries = entries.iter().map(|(who, ban)| to_record(who, ban));
    write(&path, &entries.collect::<Vec<_>>()).expect("it is written");
    assert_eq!(fs::read_to_string(&path).expect("a file"), FILE);

    let read = read(&path).expect("it is read").into_iter();
    let read: Vec<_> = read.filter_map(from_record).collect();
    assert_eq!(format!("{read:?}"), format!("{:?}", bans()));
}

#[test]
fn records_of_earlier_and_later_releases_are_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("bans.json");
    let text = r#"[{"kind":"client","value":"pump","until_at":null,"reason":"","by":null},
        {"kind":"galaxy","value":"x","until_at":null,"reason":"","by":null,"since_at":1,"more":2}]"#;
    fs::write(&path, text).expect("it is written");
    let read = read(&path).expect("it is read").into_iter();
    let read: Vec<_> = read.filter_map(from_record).map(|(who, _)| who).collect();
    assert_eq!(read, [BanTarget::Client("pump".into())]);
}

#[test]
fn an_older_file_lifts_no_ban() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("bans.json");
    ProtectedFile::at(&path)
        .write_bytes(FILE.as_bytes())
        .expect("it is written");
    fs::write(&path, "[]").expect("it is written");
    assert_eq!(read(&path).expect("a copy").len(), bans().len());
}
