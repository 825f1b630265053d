//! Rate limits for users, listeners and tenants.

use std::thread::scope;
use std::time::{Duration, Instant};

use dunlin_testkit::Daemon;
use dunlin_testkit::fleet::{Device, offer};

/// Lets all devices publish 20 messages at the same time, and returns how long that takes.
fn publish(broker: &Daemon, devices: &[Device<'_>]) -> Duration {
    let start = Instant::now();
    scope(|scope| {
        for device in devices {
            let mut client = device.connect(broker);
            scope.spawn(move || {
                (0..20).for_each(|_| assert!(!offer(&mut client, "t", &[0; 100]).is_error()))
            });
        }
    });
    start.elapsed()
}

/// Checks that the `free` devices never wait, and that the `limited` ones need at least a second.
fn check(settings: &str, free: &[Device<'_>], limited: &[Device<'_>]) {
    let broker = Daemon::with(&format!(
        "{settings}\n[[listeners]]\nname = 'field'\naddress = '127.0.0.1:0'\n"
    ));
    publish(&broker, free);
    assert_eq!(broker.metric("throttled_publishers_total"), 0);
    assert!(publish(&broker, limited) >= Duration::from_millis(950));
}

#[test]
fn a_user_can_be_exempt_from_the_general_limit() {
    let settings = "limits.messages_per_second = 10\nrate_limits = [{ user = 'gateway', messages_per_second = 'unlimited' }]";
    check(
        settings,
        &[Device::new("1", "gateway")],
        &[Device::new("2", "ada")],
    );
}

#[test]
fn the_clients_of_a_user_share_its_limit() {
    let free = [Device::new("1", "one"), Device::new("2", "two")];
    check(
        "rate_limits = [{ per = 'user', messages_per_second = 20 }]",
        &free,
        &["3", "4"].map(|it| Device::new(it, "ada")),
    );
}

#[test]
fn the_clients_of_a_listener_share_its_limit() {
    let devices = [Device::new("1", "one"), Device::new("2", "two")];
    check(
        "rate_limits = [{ listener = 'field', per = 'total', bytes_per_second = 2150 }]",
        &devices.map(|it| it.on(1)),
        &devices,
    );
}

#[test]
fn the_clients_of_a_tenant_share_its_limit_on_all_listeners() {
    let devices = |user| [Device::new("1", user), Device::new("2", user).on(1)];
    check(
        "tenants = [{ name = 'a', messages_per_second = 20 }, { name = 'b' }]",
        &devices("ada@b"),
        &devices("ada@a"),
    );
}
