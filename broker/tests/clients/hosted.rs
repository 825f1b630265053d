//! Devices that were built for a hosted MQTT service can use Dunlin without changing their topics.

use crate::broker::{Broker, passwd, temp_dir};
use crate::mosquitto::{publish, received_messages, subscribe};

/// A hosted service with topics such as `{user}/feeds/{key}`, and with the key of the user's account as password.
#[test]
fn feeds_of_a_user() {
    let directory = temp_dir();
    let key = "aio_0123456789abcdefABCDEF";
    passwd(&directory.path().join("users"), "ada", key);
    passwd(&directory.path().join("users"), "eve", "other");
    std::fs::write(
        directory.path().join("acl"),
        "pattern readwrite %u/feeds/#\n",
    )
    .expect("a file");
    let broker = Broker::with_settings(
        directory,
        "access.allow_anonymous = false\naccess.password_file = \"users\"\naccess.acl_file = \"acl\"\n",
    );
    let port = &broker.port(0);
    let feed = ["-t", "ada/feeds/lab.temperature", "-q", "1"];
    let ada = ["-u", "ada", "-P", key];
    let eve = ["-u", "eve", "-P", "other"];

    let subscriber = subscribe(port, &[&feed[..], &ada, &["-C", "1"]].concat());
    publish(port, &[&feed[..], &eve, &["-m", "99.9"]].concat());
    publish(port, &[&feed[..], &ada, &["-m", "22.5"]].concat());
    assert_eq!(
        received_messages(subscriber),
        ["ada/feeds/lab.temperature 1 0 22.5"]
    );
}

/// A hosted service with topics such as `channels/{id}/publish/{key}`, where the key in the topic replaces the
/// password.
#[test]
fn fields_of_a_channel() {
    let directory = temp_dir();
    let acl = "topic write channels/1417/publish/XX2KEY\n\
               user collector\n\
               topic read channels/+/publish/+\n";
    std::fs::write(directory.path().join("acl"), acl).expect("a file");
    passwd(&directory.path().join("users"), "collector", "pw");
    let broker = Broker::with_settings(
        directory,
        "access.allow_anonymous = true\naccess.password_file = \"users\"\naccess.acl_file = \"acl\"\n",
    );
    let port = &broker.port(0);
    let everything = [
        "-t",
        "channels/+/publish/+",
        "-u",
        "collector",
        "-P",
        "pw",
        "-C",
        "1",
    ];
    let collector = subscribe(port, &everything);
    let payload = "field1=22.5&field2=41&status=MQTTPUBLISH";
    publish(port, &["-t", "channels/1417/publish/WRONG", "-m", payload]);
    publish(port, &["-t", "channels/1417/publish/XX2KEY", "-m", payload]);
    let expected = format!("channels/1417/publish/XX2KEY 0 0 {payload}");
    assert_eq!(received_messages(collector), [expected]);
}
