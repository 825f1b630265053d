//! Files in the directory of `include_dir`.

use super::*;

/// Like in Mosquitto, lines in an included file apply to the listener above them in the same file, or else to the
/// default listener.
#[test]
fn included_files_start_with_the_default_listener() {
    let (directory, path) = file("");
    let included = directory.path().join("conf.d");
    fs::create_dir(&included).expect("temporary directory");
    fs::write(included.join("a.conf"), "listener 7\n").expect("write file");
    fs::write(included.join("b.conf"), "protocol websockets\n").expect("write file");
    let text = format!("listener 6\ninclude_dir {}\nmax_qos 1", included.display());
    fs::write(&path, text).expect("write file");
    let listeners = load_mosquitto_conf(path)
        .expect("valid configuration")
        .config
        .listeners;
    let about = |one: &ListenerConfig| (one.address.to_string(), one.protocol, one.max_qos);
    assert_eq!(
        listeners.iter().map(about).collect::<Vec<_>>(),
        [
            ("[::]:6".into(), Protocol::Mqtt, 1),
            ("[::]:7".into(), Protocol::Mqtt, 2),
            ("[::]:1883".into(), Protocol::WebSockets, 2),
        ]
    );
}

#[test]
fn included_files_are_sorted_and_cannot_include_others() {
    let (directory, path) = file("");
    let included = directory.path().join("conf.d");
    fs::create_dir(&included).expect("temporary directory");
    for (name, text) in [
        ("b.conf", "listener 8"),
        ("A.conf", "listener 7\nprotocol websockets"),
        ("c", "x"),
    ] {
        fs::write(included.join(name), text).expect("write file");
    }
    fs::write(
        &path,
        format!("listener 6\ninclude_dir {}", included.display()),
    )
    .expect("write file");
    let loaded = load_mosquitto_conf(path.clone()).expect("valid configuration");
    assert_eq!(addresses(&loaded.config), ["[::]:6", "[::]:7", "[::]:8"]);
    assert_eq!(loaded.config.listeners[1].protocol, Protocol::WebSockets);
    assert_eq!(
        loaded.files,
        [
            path.clone(),
            included.clone(),
            included.join("A.conf"),
            included.join("b.conf")
        ]
    );

    fs::write(included.join("A.conf"), "\ninclude_dir /etc").expect("write file");
    assert_eq!(
        strip_directory(
            load_mosquitto_conf(path).expect_err("nested include_dir"),
            directory.path()
        ),
        "conf.d/A.conf:2: include_dir: only the main file may contain include_dir; move this line \
         there"
    );
}
