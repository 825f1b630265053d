//! Changes for which no acknowledgement waits survive a killed process, but cause no sync.

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;
use dunlin_testkit::fleet::Device;

#[test]
fn retained_qos_0_messages_and_pubacks_are_written_without_a_sync() {
    let mut daemon = Daemon::with("streams = [{ name = 'log', topics = ['log'] }]\n");
    let device = Device::new("display", "display").persistent();
    let mut display = device.connect(&daemon);
    display.subscribe("job", Qos::AtLeastOnce);
    let mut sensor = daemon.client("sensor");
    // The reader of a stream watches the log.
    sensor.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    sensor.publish("log", b"", Qos::AtLeastOnce);
    sensor.expect_message("log", b"");

    // The stream may have requested a commit for which no client has waited. This acknowledgement follows it.
    sensor.publish_retained("state", b"first", Qos::AtLeastOnce);
    let syncs = daemon.metric("store_syncs_total");
    for number in 0..5 {
        sensor.publish("job", &[number], Qos::AtLeastOnce);
        display.expect_message("job", &[number]);
        display.ping();
        let written = daemon.metric("store_written_bytes_total");
        sensor.publish_retained("state", &[number; 1000], Qos::AtMostOnce);
        daemon.expect_metric_at_least("store_written_bytes_total", written + 1000);
    }
    assert_eq!(daemon.metric("store_syncs_total"), syncs + 5);

    daemon.crash();
    daemon.start_again();
    let mut display = device.connect(&daemon);
    display.subscribe("state", Qos::AtMostOnce);
    display.expect_message("state", &[4; 1000]);
}
