use dunlin_auth::Login;
use dunlin_router::Labels;

use super::*;

const RULES: BanRules = BanRules {
    failed_logins: 3,
    broken_connections: 3,
    duration: Duration::from_secs(60),
};

fn bans() -> BanList {
    let bans = BanList::default();
    bans.set_rules(RULES);
    bans
}

fn at(seconds: u64) -> Now {
    Now::default() + Duration::from_secs(1000 + seconds)
}

fn from(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn wrong<'a>(user: Option<&'a str>, password: &'a [u8]) -> FailedLogin<'a> {
    FailedLogin {
        user,
        password: Some(password),
        ..FailedLogin::default()
    }
}

#[test]
fn different_wrong_passwords_cause_a_ban_but_repeated_ones_do_not() {
    let bans = bans();
    let (nat, guesser) = (from("192.0.2.1"), from("192.0.2.2"));
    let reason = |address| bans.active_ban_reason(|| BanTarget::Address(address), at(0).wall);
    for _ in 0..100 {
        bans.login_failed(nat, wrong(Some("pump"), b"old"), at(0));
    }
    for password in [b"a", b"b"] {
        bans.login_failed(guesser, wrong(Some("root"), password), at(0));
    }
    assert_eq!((reason(nat), reason(guesser)), (None, None));
    bans.login_failed(guesser, wrong(Some("root"), b"c"), at(0));
    assert_eq!(reason(nat), None);
    assert!(reason(guesser).is_some_and(|why| why.contains("3 different wrong passwords")));
    // The ban expires after 60 seconds.
    assert_eq!(bans.list(at(59).wall).len(), 1);
    assert_eq!(
        bans.active_ban_reason(|| BanTarget::Address(guesser), at(60).wall),
        None
    );
    assert_eq!(bans.list(at(60).wall).len(), 0);
}

#[test]
fn ipv6_addresses_are_counted_and_banned_per_network() {
    let bans = bans();
    for (n, password) in [b"a", b"b", b"c"].iter().enumerate() {
        let address = from(&format!("2001:db8:0:1::{n}"));
        bans.login_failed(address, wrong(Some("root"), *password), at(0));
    }
    let list = bans.list(at(0).wall);
    assert_eq!(list[0].0.to_string(), "2001:db8:0:1::/64");
    let is_banned = |address| bans.reason_for_address(from(address), at(0).wall).is_some();
    assert!(is_banned("2001:db8:0:1::ffff"));
    assert!(!is_banned("2001:db8:0:2::1"));
}

#[test]
fn failed_logins_expire() {
    let bans = bans();
    let address = from("192.0.2.1");
    for (second, password) in [(0, b"a"), (1, b"b"), (700, b"c"), (701, b"d")] {
        bans.login_failed(address, wrong(None, password), at(second));
    }
    assert_eq!(bans.list(at(701).wall), []);
}

#[test]
fn repeated_abnormal_disconnects_ban_the_client_at_its_address() {
    let bans = bans();
    let (first, second) = (from("192.0.2.1"), from("192.0.2.2"));
    let reason = |target: BanTarget| bans.active_ban_reason(|| target, at(1000).wall);
    let close_abnormally = |second| bans.connection_broken("pump", Some(first), at(second));
    (0..10).for_each(|minute| close_abnormally(minute * 61));
    assert_eq!(bans.list(at(1000).wall), []);
    (0..4).for_each(|_| close_abnormally(1000));
    assert!(reason(BanTarget::Device("pump".into(), first)).is_some());
    for other in [
        BanTarget::Device("pump".into(), second),
        BanTarget::Device("valve".into(), first),
        BanTarget::Client("pump".into()),
        BanTarget::Address(first),
    ] {
        assert_eq!(reason(other), None);
    }
}

#[test]
fn a_ban_target_is_parsed_from_its_kind_and_value() {
    for target in [
        BanTarget::Client("a@b".into()),
        BanTarget::Address(from("192.0.2.0")),
        BanTarget::Address(from("2001:db8::7")),
        BanTarget::Address(from("2001:db8::")),
        BanTarget::Device("a@b".into(), from("192.0.2.1")),
    ] {
        assert_eq!(
            BanTarget::parse(target.kind(), &target.to_string()),
            Ok(target.clone())
        );
    }
    assert!(BanTarget::parse("device", "pump").is_err());
}

#[test]
fn a_filter_bans_the_clients_of_its_tenant_while_it_is_active() {
    let bans = bans();
    let target = BanTarget::parse("filter", "tenant=acme&property=fw=1.*").unwrap();
    let ban = |second| Ban {
        until: Some(at(second + 60).wall),
        reason: "it is broken".into(),
        operator: Some("ada".into()),
        tenant: Some("acme".into()),
        updated_at: at(second).wall,
        version: 1,
    };
    let reason = |tenant, firmware, second| {
        let client = BanSubject {
            tenant,
            client_id: "pump",
            user: None,
            login: Login::Unknown,
            address: None,
            labels: &Labels::new([], [("fw", firmware)]),
        };
        bans.reason_by_filter(&client, &AccessPolicy::allow_all(), at(second).wall)
    };
    bans.add(target.clone(), ban(0), None).unwrap();
    // The results are the same without and with the index.
    for _ in 0..2 {
        assert_eq!(
            reason(Some("acme"), "1.2", 0).as_deref(),
            Some("the filter tenant=acme&property=fw=1.* bans this client: it is broken")
        );
        assert_eq!(reason(Some("acme"), "2.0", 0), None);
        assert_eq!(reason(Some("other"), "1.2", 0), None);
        assert_eq!(reason(None, "1.2", 0), None);
        assert_eq!(reason(Some("acme"), "1.2", 60), None);
        bans.index_filters(at(0).wall);
    }
    assert!(bans.lift(&target, at(1).wall, 0));
    assert_eq!(reason(Some("acme"), "1.2", 1), None);
    bans.index_filters(at(1).wall);
    assert!(!bans.has_filters());
    bans.add(target, ban(2), None).unwrap();
    assert!(reason(Some("acme"), "1.2", 2).is_some());
}

#[test]
fn local_clients_are_not_banned_automatically() {
    let bans = bans();
    for n in 0..100_u8 {
        bans.login_failed(from("127.0.0.1"), wrong(None, &[n]), at(0));
        bans.connection_broken("pump", Some(from("::1")), at(0));
    }
    assert_eq!(bans.list(at(0).wall), []);
}

#[test]
fn manual_bans_last_until_lifted_and_are_limited() {
    let bans = bans();
    let ban = Ban {
        until: None,
        reason: "it is broken".into(),
        operator: Some("ada".into()),
        tenant: None,
        updated_at: at(0).wall,
        version: 0,
    };
    for n in 0..MAX_BANS {
        let target = BanTarget::Client(n.to_string().into());
        assert_eq!(bans.add(target, ban.clone(), None), Ok(()));
    }
    let one_more = BanTarget::User("eve".into());
    assert_eq!(bans.add(one_more, ban.clone(), None), Err(TooManyBans));
    let known = BanTarget::Client("7".into());
    assert_eq!(bans.add(known.clone(), ban, None), Ok(()));
    let lift = || bans.lift(&known, at(1).wall, 0);
    assert!(lift() && !lift());
    assert_eq!(bans.list(at(1_000_000).wall).len(), MAX_BANS - 1);
}

#[test]
fn the_newer_version_of_a_ban_wins() {
    let (local, remote) = (bans(), bans());
    let pump = BanTarget::Client("pump".into());
    let ban = |second| Ban {
        until: None,
        reason: "it is broken".into(),
        operator: Some("ada".into()),
        tenant: None,
        updated_at: at(second).wall,
        version: at(second).wall.0,
    };
    let merge_all = |from: &BanList, to: &BanList, second| {
        let now = at(second).wall;
        let all = from.list_with_lifted(now);
        all.iter().any(|(target, ban)| to.merge(target, ban, now))
    };
    let is_banned = |bans: &BanList| !bans.list(at(20).wall).is_empty();
    assert_eq!(local.add(pump.clone(), ban(1), None), Ok(()));
    assert!(merge_all(&local, &remote, 2) && !merge_all(&local, &remote, 3));
    assert!(is_banned(&remote));
    // An operator lifts the ban on the local node while the remote node is down.
    assert!(local.lift(&pump, at(10).wall, 0));
    assert!(!merge_all(&remote, &local, 11) && !merge_all(&local, &remote, 11));
    assert!(!is_banned(&local) && !is_banned(&remote));
    assert_eq!(remote.add(pump, ban(12), None), Ok(()));
    assert!(merge_all(&remote, &local, 13) && is_banned(&local));
    // Lifted bans are removed from the list after the retention time.
    assert!(local.lift(&BanTarget::Client("pump".into()), at(14).wall, 0));
    assert_eq!(local.list_with_lifted(at(14).wall + RETENTION).len(), 0);
}

#[test]
fn a_change_wins_over_a_version_from_a_clock_that_was_ahead() {
    let list = bans();
    let pump = BanTarget::Client("pump".into());
    let now = at(5).wall;
    let ban = |until, version| Ban {
        until,
        reason: String::new(),
        operator: Some("ada".into()),
        tenant: None,
        updated_at: now,
        version,
    };
    let lifted = ban(Some(now), 1 << 50);
    list.merge(&pump, &lifted, now);
    assert_eq!(list.add(pump.clone(), ban(None, 5), None), Ok(()));
    list.merge(&pump, &lifted, now);
    assert_eq!(list.list(now).len(), 1);
}
