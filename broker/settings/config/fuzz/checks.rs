//! Properties that hold for any configuration file. Checked by the fuzz targets, and by tests with
//! the seed corpus.

#![allow(dead_code, reason = "each target uses one of the functions")]

use dunlin_config::load::{from_mosquitto, from_toml};
use dunlin_config::{InvalidConfig, LoadedConfig, print};

/// Parses `input` as a mosquitto.conf, and checks the resulting configuration or errors with
/// [`check_result`].
pub fn mosquitto_conf(input: &[u8]) {
    check(input, from_mosquitto);
}

/// Parses `input` as a dunlin.toml, and checks the resulting configuration or errors with
/// [`check_result`].
pub fn toml(input: &[u8]) {
    check(input, from_toml);
}

fn check(input: &[u8], read: fn(&str) -> Result<LoadedConfig, InvalidConfig>) {
    if let Ok(text) = std::str::from_utf8(input) {
        check_result(read(text));
    }
}

/// Checks that a valid configuration can be printed as equivalent TOML, and that an invalid one has
/// at least one error, each with a single line.
fn check_result(read: Result<LoadedConfig, InvalidConfig>) {
    match read {
        Ok(LoadedConfig { config, .. }) => {
            let printed = print::to_toml(&config);
            let again = from_toml(&printed).expect("printed TOML is valid").config;
            assert_eq!(again, config, "{printed}");
        }
        Err(InvalidConfig(problems)) => {
            assert!(!problems.is_empty(), "rejected without an error");
            for problem in problems {
                assert!(
                    !problem.text.is_empty() && !problem.text.contains('\n'),
                    "{problem}"
                );
            }
        }
    }
}
