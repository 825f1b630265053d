use dunlin_config::{Config, ConfigRequest, ConfigSource};

use super::*;

fn parse(words: &[&str]) -> Result<Command, String> {
    let words = std::iter::once("dunlin").chain(words.iter().copied());
    Cli::try_parse_from(words)
        .map(Cli::into_command)
        .map_err(|error| error.to_string())
}

fn request(words: &[&str]) -> ConfigRequest {
    match parse(words) {
        Ok(Command::Serve(serve)) => serve.into_request([]),
        other => panic!("{words:?} should serve, not {other:?}"),
    }
}

#[test]
fn the_definition_holds_together() {
    <Cli as clap::CommandFactory>::command().debug_assert();
}

#[test]
fn a_variable_names_the_configuration_where_no_option_does() {
    let source = |words: &[&str]| match parse(words) {
        Ok(Command::Serve(serve)) => {
            serve
                .into_request([(CONFIG_VARIABLE.into(), "one.toml".into())])
                .source
        }
        other => panic!("{words:?} should serve, not {other:?}"),
    };
    assert_eq!(source(&[]), ConfigSource::Toml("one.toml".into()));
    assert_eq!(
        source(&["-c", "other.toml"]),
        ConfigSource::Toml("other.toml".into())
    );
}

#[test]
fn no_command_is_serve() {
    assert_eq!(request(&[]), ConfigRequest::default());
    assert_eq!(request(&["serve"]), ConfigRequest::default());
    let words = ["-p", "1884", "-p", "1885", "-v"];
    let expected = ConfigRequest {
        ports: vec![1884, 1885],
        verbose: true,
        ..ConfigRequest::default()
    };
    assert_eq!(request(&words), expected);
    assert_eq!(
        request(&["serve", "-p", "1884", "-p", "1885", "-v"]),
        expected
    );
}

#[test]
fn the_broker_of_a_package_is_started_as_a_service() {
    let start = |words: &[&str]| request(words).start_command(&Config::default());
    let installed = ["-c", "/etc/dunlin/dunlin.toml"];
    assert_eq!(start(&installed), "sudo systemctl start dunlin");
    assert_eq!(
        start(&["-c", "other.toml"]),
        "dunlin serve --config other.toml"
    );
    let elsewhere = [&installed[..], &["--data-dir", "other"]].concat();
    assert!(start(&elsewhere).starts_with("dunlin serve"));
}

#[test]
fn a_file_is_toml_or_mosquittos_but_not_both() {
    assert_eq!(request(&["-c", "a"]).source, ConfigSource::Toml("a".into()));
    assert_eq!(
        request(&["--mosquitto-conf", "a"]).source,
        ConfigSource::Mosquitto("a".into())
    );
    let error = parse(&["serve", "--config", "a", "--mosquitto-conf", "b"]).expect_err("both");
    assert!(error.contains("cannot be used with"), "{error}");
}

#[test]
fn other_commands() {
    let import = Command::ImportMosquitto(ImportOptions {
        file: Some("m".into()),
        data_dir: "dunlin-data".into(),
        ..ImportOptions::default()
    });
    for (arguments, is_valid) in [
        (&["--install"][..], true),
        (&["--install", "m"], true),
        (&["--undo"], true),
        (&[], false),
        (&["--undo", "m"], false),
        (&["--install", "--undo"], false),
        (&["--install", "--data-dir", "d"], false),
    ] {
        let parsed = parse(&[&["import-mosquitto"], arguments].concat());
        assert_eq!(parsed.is_ok(), is_valid, "{arguments:?}");
    }
    assert_eq!(parse(&["import-mosquitto", "m"]), Ok(import));
    assert_eq!(
        parse(&["config", "reference"]),
        Ok(Command::Config(ConfigCommand::Reference {
            words: Vec::new(),
            format: None
        }))
    );
    let command = StoreCommand::Dump {
        directory: "d".into(),
        payloads: true,
    };
    let dump = parse(&["store", "dump", "--payloads", "d"]);
    assert_eq!(dump, Ok(Command::Store(command)));
    let passwd = PasswdOptions {
        file: "f".into(),
        user: "u".into(),
        delete: false,
        password_stdin: true,
    };
    assert_eq!(
        parse(&["passwd", "f", "u", "--password-stdin"]),
        Ok(Command::Passwd(passwd))
    );
    assert!(parse(&["-p", "0"]).is_err());
    assert!(parse(&["serv"]).is_err());
}
