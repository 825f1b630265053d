//! Options for both `dunlin pub` and `dunlin sub`, with the same letters as in Mosquitto's tools.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use dunlin_codec::Qos;
use dunlin_text::decode::decode;

use crate::property::PropertyArguments;

/// Broker address, credentials and session settings.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(disable_help_flag = true, args_override_self = true)]
pub struct ConnectOptions {
    /// Host name or IP address [default: localhost]
    #[arg(short = 'h', long, value_name = "HOST", help_heading = "Broker")]
    pub(crate) host: Option<String>,
    /// Port [default: 1883, with TLS 8883, with QUIC 14567]
    #[arg(short, long, value_name = "PORT", help_heading = "Broker")]
    pub(crate) port: Option<u16>,
    /// Address and credentials as a URL: mqtt(s):// or quic://[USER[:PASSWORD]@]HOST[:PORT][/TOPIC], or
    /// ws(s)://HOST[:PORT][/PATH]
    #[arg(short = 'L', long, value_name = "URL", conflicts_with_all = ["host", "port", "unix"], help_heading = "Broker")]
    pub(crate) url: Option<String>,
    /// Connect to a Unix socket
    #[arg(long, value_name = "FILE", conflicts_with_all = ["host", "port"], help_heading = "Broker")]
    pub(crate) unix: Option<PathBuf>,
    /// Connect over QUIC instead of TCP. QUIC always uses TLS 1.3
    #[arg(long, conflicts_with = "unix", help_heading = "Broker")]
    pub(crate) quic: bool,
    /// Local IP address to connect from
    #[arg(
        short = 'A',
        long = "bind",
        value_name = "ADDRESS",
        help_heading = "Broker"
    )]
    pub(crate) bind: Option<IpAddr>,
    /// Protocol version: 5, 311 or 31 [default: latest that the broker supports]
    #[arg(
        short = 'V',
        long,
        value_name = "VERSION",
        hide_possible_values = true,
        help_heading = "Broker"
    )]
    pub(crate) protocol_version: Option<ProtocolVersion>,

    /// User name
    #[arg(short, long, value_name = "USER", help_heading = "Identity")]
    pub(crate) username: Option<String>,
    /// Password, visible to other users of this machine. Prefer --password-file or the variable MQTT_PASSWORD
    #[arg(
        short = 'P',
        long = "pw",
        value_name = "PASSWORD",
        allow_hyphen_values = true,
        help_heading = "Identity"
    )]
    pub(crate) password: Option<String>,
    /// Read the password from the first line of this file
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "password",
        help_heading = "Identity"
    )]
    pub(crate) password_file: Option<PathBuf>,
    /// Client ID [default: unique ID]
    #[arg(short, long, value_name = "ID", help_heading = "Identity")]
    pub(crate) id: Option<String>,
    /// Use PREFIX plus the process ID as the client ID
    #[arg(
        short = 'I',
        long,
        value_name = "PREFIX",
        conflicts_with = "id",
        help_heading = "Identity"
    )]
    pub(crate) id_prefix: Option<String>,

    /// PEM file with trusted CA certificates
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub(crate) cafile: Option<PathBuf>,
    /// Directory with trusted CA certificates
    #[arg(long, value_name = "DIRECTORY", help_heading = "TLS")]
    pub(crate) capath: Option<PathBuf>,
    /// Use TLS with the CA certificates of the operating system
    #[arg(long, help_heading = "TLS")]
    pub(crate) tls_use_os_certs: bool,
    /// Client certificate in PEM format
    #[arg(long, value_name = "FILE", requires = "key", help_heading = "TLS")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of the client certificate in PEM format
    #[arg(long, value_name = "FILE", requires = "cert", help_heading = "TLS")]
    pub(crate) key: Option<PathBuf>,
    /// Accept server certificates for other host names
    #[arg(long, help_heading = "TLS")]
    pub(crate) insecure: bool,
    /// Minimum TLS version: tlsv1.2 or tlsv1.3 [default: tlsv1.2]
    #[arg(long, value_name = "VERSION", value_parser = ["tlsv1.2", "tlsv1.3"], hide_possible_values = true, help_heading = "TLS")]
    pub(crate) tls_version: Option<String>,
    /// Application protocol to request (ALPN)
    #[arg(long, value_name = "PROTOCOL", help_heading = "TLS")]
    pub(crate) tls_alpn: Option<String>,

    /// Keep the session after disconnecting. Requires --id
    #[arg(
        short = 'c',
        long = "disable-clean-session",
        requires = "id",
        help_heading = "Session"
    )]
    pub(crate) keep_session: bool,
    /// Session expiry interval in seconds, or -1 for no expiry
    #[arg(short = 'x', long, value_name = "SECONDS", allow_hyphen_values = true, value_parser = expiry, help_heading = "Session")]
    pub(crate) session_expiry: Option<u32>,
    /// Keep-alive interval in seconds, or 0 to disable it
    #[arg(
        short,
        long = "keepalive",
        value_name = "SECONDS",
        default_value_t = 60,
        help_heading = "Session"
    )]
    pub(crate) keep_alive: u16,

    /// Topic of the will message, which the broker publishes if the connection is lost
    #[arg(long, value_name = "TOPIC", help_heading = "Will")]
    pub(crate) will_topic: Option<String>,
    /// Payload of the will message
    #[arg(
        long,
        value_name = "MESSAGE",
        requires = "will_topic",
        allow_hyphen_values = true,
        help_heading = "Will"
    )]
    pub(crate) will_payload: Option<String>,
    /// QoS of the will message
    #[arg(long, value_name = "QOS", requires = "will_topic", value_parser = qos, default_value = "0", hide_default_value = true, help_heading = "Will")]
    pub(crate) will_qos: Qos,
    /// Retain the will message
    #[arg(long, requires = "will_topic", help_heading = "Will")]
    pub(crate) will_retain: bool,

    #[command(flatten)]
    pub(crate) properties: PropertyArguments,

    /// Print connection details to standard error
    #[arg(short, long)]
    pub(crate) debug: bool,
    /// Suppress error messages
    #[arg(long)]
    pub(crate) quiet: bool,
    /// Accepted for compatibility: TCP_NODELAY is always enabled
    #[arg(long, hide = true)]
    pub(crate) nodelay: bool,
    /// Accepted for compatibility: cipher suites are not configurable; only secure ones are enabled
    #[arg(long, value_name = "CIPHERS", hide = true)]
    pub(crate) ciphers: Option<String>,
    /// Print help
    #[arg(long, action = ArgAction::HelpShort)]
    help: Option<bool>,
}

/// Protocol version for the option `-V`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ProtocolVersion {
    #[value(name = "5", aliases = ["mqttv5", "5.0"])]
    Mqtt5,
    #[value(name = "311", aliases = ["mqttv311", "3.1.1"])]
    Mqtt311,
    #[value(name = "31", aliases = ["mqttv31", "3.1"])]
    Mqtt31,
}

pub(crate) fn qos(text: &str) -> Result<Qos, String> {
    let level = text.parse().ok().and_then(Qos::from_u8);
    level.ok_or_else(|| "expected 0, 1 or 2".into())
}

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok();
    let duration = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    duration.ok_or_else(|| "expected a number of seconds".into())
}

fn expiry(text: &str) -> Result<u32, String> {
    match text {
        "-1" | "∞" => Ok(u32::MAX),
        _ => text
            .parse()
            .map_err(|_| "expected a number of seconds, or -1".into()),
    }
}

impl ConnectOptions {
    /// Returns the password from the command line, the password file or the environment variable `MQTT_PASSWORD`. The
    /// variable is only used together with a user name.
    pub(crate) fn resolve_password(&self) -> Result<Option<Vec<u8>>, String> {
        if let Some(password) = &self.password {
            return Ok(Some(password.clone().into_bytes()));
        }
        if let Some(path) = &self.password_file {
            return first_line(path).map(Some);
        }
        let variable = std::env::var("MQTT_PASSWORD").ok();
        let variable = variable.filter(|_| self.username.is_some());
        Ok(variable.map(String::into_bytes))
    }
}

fn first_line(path: &Path) -> Result<Vec<u8>, String> {
    const MAX_FILE_BYTES: u64 = 1 << 20;
    let named = |error: String| format!("password file {}: {error}", path.display());
    let bytes =
        dunlin_os::file::read(path, MAX_FILE_BYTES).map_err(|error| named(error.to_string()))?;
    let text = decode(&bytes).map_err(|error| named(error.to_string()))?;
    Ok(text.lines().next().unwrap_or_default().into())
}
