//! Errors and warnings.

use super::*;

/// Invalid mosquitto.conf files, each with all expected errors.
const INVALID_FILES: &[(&str, &str)] = &[
    (
        "# fine\nallow_anonymus true",
        "m.conf:2: allow_anonymus: is not a directive of Mosquitto; did you mean allow_anonymous?",
    ),
    (
        "zzz 1",
        "m.conf:1: zzz: is not a directive of Mosquitto; see mosquitto.conf(5) for valid \
         directives",
    ),
    (
        "allow_anonymous yes",
        "m.conf:1: allow_anonymous: needs true or false, not \"yes\"",
    ),
    (
        "listener",
        "m.conf:1: listener: needs a port from 1 to 65535, not \"\"",
    ),
    (
        "listener 70000",
        "m.conf:1: listener: needs a port from 1 to 65535, not \"70000\"",
    ),
    (
        "listener 0",
        "m.conf:1: listener: needs a port from 1 to 65535, or 0 and the path of a unix socket",
    ),
    (
        "listener 5 /x",
        "m.conf:1: listener: needs port 0 for a unix socket",
    ),
    (
        "listener 1 a/b",
        "m.conf:1: listener: needs an address, such as \"0.0.0.0:1883\", \"[::]:1883\", \
         \"localhost:1883\" or \"unix:/run/dunlin.sock\", not \"a/b:1\"",
    ),
    (
        "listener 1\nlistener 1",
        "m.conf:2: listener: another listener already uses [::]:1; choose another port",
    ),
    (
        "listener 1\nmax_qos 3",
        "m.conf:2: max_qos: needs a number, from 0 to 2, not 3",
    ),
    (
        "listener 1\nprotocol http_api",
        "m.conf:2: protocol: the HTTP API has a separate address, 127.0.0.1:9883 or the value of \
         DUNLIN__ADMIN__ADDRESS; remove this listener",
    ),
    (
        "listener 1\nprotocol mqttsn\naccept_protocol_versions 6\nenable_proxy_protocol 3",
        "m.conf:2: protocol: needs mqtt or websockets, not \"mqttsn\"\n\
         m.conf:3: accept_protocol_versions: needs any of 3, 4 and 5, not \"6\"\n\
         m.conf:4: enable_proxy_protocol: needs 1 or 2, not \"3\"",
    ),
    (
        "max_inflight_messages 65536",
        "m.conf:1: max_inflight_messages: needs a number up to 65535, not 65536",
    ),
    (
        "memory_limit -1\nmessage_size_limit -1",
        "m.conf:1: memory_limit: needs a number of bytes, or 0 for no limit, not -1\n\
         m.conf:2: message_size_limit: needs a number of bytes, or 0 for no limit, not -1",
    ),
    (
        "autosave_interval\nuser\nplugin_opt 1",
        "m.conf:1: autosave_interval: needs a value\n\
         m.conf:2: user: needs a value\n\
         m.conf:3: plugin_opt: is not a directive of Mosquitto; did you mean plugin_opt_NAME?",
    ),
    (
        "local_clientid a\nbridge_reload_type lazy\nbridge_psk x",
        "m.conf:1: local_clientid: belongs to a bridge, but there is no connection line before it\n\
         m.conf:2: bridge_reload_type: belongs to a bridge, but there is no connection line before \
         it\n\
         m.conf:3: bridge_psk: belongs to a bridge, but there is no connection line before it",
    ),
    (
        "connection a\naddress b\ntopic \"a b",
        "m.conf:3: topic: needs a closing quotation mark after the pattern",
    ),
    (
        "max_packet_size 10",
        "m.conf:1: max_packet_size: needs a size, such as 65536 or \"64 KiB\", from 20 B to 268435460 B, \
         not 10",
    ),
    (
        "max_keepalive 5",
        "m.conf:1: max_keepalive: needs a duration, such as \"500ms\", \"10s\", \"5m\", \"12h\" or \
         \"7d\", from 10s to 65535s, not \"5s\"",
    ),
    (
        "listener 1\nkeyfile k.pem",
        "m.conf:2: keyfile: is missing; TLS needs a certificate and its key, in PEM files",
    ),
    (
        "listener 1\ncertfile c\nkeyfile k\nrequire_certificate true",
        "m.conf:4: require_certificate: needs cafile or capath, the authorities that sign client \
         certificates",
    ),
    (
        "listener 1\nuse_identity_as_username true",
        "m.conf:2: use_identity_as_username: needs certificates from all clients; set \
         require_certificate true",
    ),
    (
        "listener 1\ntls_version tlsv1.1",
        "m.conf:2: tls_version: TLS 1.1 is insecure and not supported; use tlsv1.2",
    ),
    (
        "persistence_location",
        "m.conf:1: persistence_location: needs a value",
    ),
    (
        "persistence maybe",
        "m.conf:1: persistence: needs true or false, not \"maybe\"",
    ),
    (
        "persistent_client_expiration 14dd",
        "m.conf:1: persistent_client_expiration: needs a number with a unit (s, h, d, w, m or y), \
         such as 14d, not \"14dd\"",
    ),
    (
        "persistent_client_expiration 14",
        "m.conf:1: persistent_client_expiration: needs a number with a unit (s, h, d, w, m or y), \
         such as 14d, not \"14\"",
    ),
    (
        "persistent_client_expiration 0d",
        "m.conf:1: persistent_client_expiration: needs a number with a unit (s, h, d, w, m or y), \
         such as 14d, not \"0d\"",
    ),
    (
        "log_dest file",
        "m.conf:1: log_dest: needs a path, such as log_dest file /var/log/dunlin.log",
    ),
    (
        "acl_file a\nper_listener_settings true",
        "m.conf:2: per_listener_settings: must come before acl_file in line 1; move it up",
    ),
    (
        "psk_file keys",
        "m.conf:1: psk_file: TLS with pre-shared keys is not supported; use certfile and keyfile, \
         and require_certificate to authenticate clients",
    ),
    (
        "plugin x.so\nplugin_opt_db y\nauth_opt_z 1",
        "m.conf:1: plugin: Mosquitto plugins are not supported; remove it and use password_file \
         and acl_file\n\
         m.conf:2: plugin_opt_db: Mosquitto plugins are not supported; remove it and use \
         password_file and acl_file\n\
         m.conf:3: auth_opt_z: Mosquitto plugins are not supported; remove it and use \
         password_file and acl_file",
    ),
    (
        "auth_plugin /mosquitto/go-auth.so\nauth_opt_pg_password hunter2",
        "m.conf:1: auth_plugin: mosquitto-go-auth is not supported; remove it and use the plugin \
         auth-postgres or auth-redis, see guides/database-users.md in the manual\n\
         m.conf:2: auth_opt_pg_password: mosquitto-go-auth is not supported; remove it and use the \
         plugin auth-postgres or auth-redis, see guides/database-users.md in the manual",
    ),
    (
        "global_plugin /usr/lib/mosquitto_dynamic_security.so\nplugin_opt_config_file y",
        "m.conf:1: global_plugin: dynamic security is not supported; remove it and use the \
         password_file and acl_file created by `dunlin import-mosquitto dynamic-security.json`\n\
         m.conf:2: plugin_opt_config_file: dynamic security is not supported; remove it and use \
         the password_file and acl_file created by `dunlin import-mosquitto dynamic-security.json`",
    ),
    (
        "connection a b\naddress\ntopic\ntopic # up\ntopic # out 3\nstart_type manual\n\
         restart_timeout 30 10\nbridge_psk x\nbridge_require_ocsp true\n\
         bridge_protocol_version mqttv4",
        "m.conf:2: address: needs a host, such as example.org:1883\n\
         m.conf:3: topic: needs a pattern and optionally a direction, a QoS and two prefixes, such \
         as sensors/# out 1\n\
         m.conf:4: topic: needs out, in or both, not \"up\"\n\
         m.conf:5: topic: needs a QoS from 0 to 2 after the direction\n\
         m.conf:6: start_type: needs automatic, lazy or once, not \"manual\"\n\
         m.conf:7: restart_timeout: needs one delay, or the shortest and the longest, in seconds\n\
         m.conf:8: bridge_psk: TLS with pre-shared keys is not supported; use bridge_cafile, and \
         bridge_certfile with bridge_keyfile to authenticate\n\
         m.conf:9: bridge_require_ocsp: OCSP stapling is not supported; remove it and use an \
         authority that issues short-lived certificates\n\
         m.conf:10: bridge_protocol_version: needs mqttv31, mqttv311 or mqttv50, not \"mqttv4\"\n\
         m.conf:1: connection: the bridge has no address; set the address of the remote broker",
    ),
    (
        "connection a\naddress b\ntopic #\nbridge_insecure true\nbridge_keyfile k",
        "m.conf:4: bridge_insecure: needs bridge_cafile or bridge_capath, the authorities that \
         sign the remote broker's certificate; without them the connection would not be encrypted",
    ),
    (
        "topic # out\nround_robin true",
        "m.conf:1: topic: belongs to a bridge, but there is no connection line before it\n\
         m.conf:2: round_robin: belongs to a bridge, but there is no connection line before it",
    ),
    (
        "include_dir nowhere",
        "m.conf:1: include_dir: nowhere: file not found; relative paths start at the working \
         directory",
    ),
];

#[test]
fn errors_have_line_directive_and_advice() {
    let mut failed = String::new();
    for (text, expected) in INVALID_FILES {
        let output = load_errors(text);
        if output != *expected {
            failed.push_str(&format!(
                "--- {text}\nsays     {output}\nexpected {expected}\n"
            ));
        }
    }
    assert!(failed.is_empty(), "{failed}");
}

#[test]
fn missing_files_are_reported_with_their_directive() {
    let (directory, path) = file("listener 1883\npassword_file /nowhere/passwd");
    let request = ConfigRequest {
        source: ConfigSource::Mosquitto(path),
        ..ConfigRequest::default()
    };
    assert_eq!(
        strip_directory(load(&request).expect_err("missing file"), directory.path()),
        "m.conf:2: password_file: /nowhere/passwd: file not found; relative paths start at the \
         working directory"
    );
}

#[test]
fn ignored_directives_cause_warnings() {
    for directive in directives::all() {
        if let Treatment::Ignored(why) = directive.treatment {
            let above = match directive.scope {
                Scope::Bridge => "connection c\naddress far\ntopic #",
                _ => "listener 1\nallow_anonymous true\n",
            };
            let name = directive.name;
            let output = warnings(&format!("{above}\n{name} 7"));
            assert_eq!(output, [format!("m.conf:4: {name}: is ignored: {why}")]);
        }
    }
}

#[test]
fn unsupported_directives_cause_errors() {
    for directive in directives::all().filter(|d| d.scope != Scope::Bridge) {
        if let Treatment::Refused(why) = directive.treatment
            && directive.name != "include_dir"
        {
            let name = directive.name.replace('*', "x");
            assert_eq!(
                load_errors(&format!("{name} 7")),
                format!("m.conf:1: {name}: {why}")
            );
        }
    }
}

#[test]
fn repeated_directives_override_earlier_ones_with_a_warning() {
    let text = "password_file a\nlistener 1\npassword_file b\nmount_point x/\nmount_point y/";
    let config = load_valid(text).config;
    assert_eq!(config.access.password_file, Some("b".into()));
    assert_eq!(config.listeners[0].mount_point, "y/");
    assert_eq!(
        warnings(text),
        [
            "m.conf:3: password_file: replaces m.conf:1: password_file; remove one of them",
            "m.conf:5: mount_point: replaces m.conf:4: mount_point; remove one of them",
        ]
    );
}

#[test]
fn unreadable_included_files_are_reported() {
    let (directory, path) = file("");
    let included = directory.path().join("conf.d");
    fs::create_dir(&included).expect("temporary directory");
    fs::write(&path, format!("\ninclude_dir {}", included.display())).expect("write file");
    fs::write(included.join("a.conf"), b"user \xFF\0").expect("write file");
    assert_eq!(
        strip_directory(
            load_mosquitto_conf(path.clone()).expect_err("not UTF-8"),
            directory.path()
        ),
        "m.conf:2: include_dir: conf.d/a.conf: line 1 is not UTF-8; save the file as UTF-8, or convert it from \
         its encoding, as in `iconv -f WINDOWS-1252 -t UTF-8 FILE > NEW`"
    );
    fs::remove_file(included.join("a.conf")).expect("remove file");
    for n in 0..INCLUDED_FILES_MAX {
        fs::write(included.join(format!("{n}.conf")), "").expect("write file");
    }
    assert!(load_mosquitto_conf(path.clone()).is_ok());
    fs::write(included.join("more.conf"), "").expect("write file");
    let output = strip_directory(
        load_mosquitto_conf(path).expect_err("too many"),
        directory.path(),
    );
    assert!(output.ends_with(&format!(
        "has more than {INCLUDED_FILES_MAX} files ending in .conf"
    )));
}

#[test]
fn unreadable_main_file_is_reported() {
    let (directory, path) = file("");
    fs::remove_file(&path).expect("remove file");
    let output = strip_directory(
        load_mosquitto_conf(path).expect_err("missing file"),
        directory.path(),
    );
    assert!(output.starts_with("m.conf: file not found"), "{output}");
}
