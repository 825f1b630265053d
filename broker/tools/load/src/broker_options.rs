//! Options of `dunlin bench` that all scenarios share: how to reach the broker, and how to print the result.

use crate::error::Error;
use crate::fleet::Target;
use crate::process::Process;
use crate::transport::{Tls, Transport};
use clap::{Args, ValueEnum};
use dunlin_codec::Version;
use dunlin_net::client::{DEFAULT_QUIC_PORT, TlsSettings};
use std::{net::SocketAddr, path::PathBuf};

#[derive(Clone, Debug, PartialEq, Args)]
pub(crate) struct BrokerOptions {
    /// Broker address. Must be a loopback address [default: 127.0.0.1:1883, with TLS port 8883, with QUIC port 14567].
    #[arg(long, value_name = "ADDRESS:PORT")]
    broker: Option<SocketAddr>,
    /// MQTT version.
    #[arg(long, default_value = "3.1.1")]
    mqtt: Mqtt,
    /// User name for all clients.
    #[arg(long, requires = "password")]
    username: Option<String>,
    /// Password for all clients.
    #[arg(long, requires = "username")]
    password: Option<String>,
    /// Process ID of the broker, for measuring its resource usage [default: process that listens on the port].
    #[arg(long)]
    broker_pid: Option<u32>,
    /// Print the result as a line of JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    transport: Box<TransportOptions>,
}

#[derive(Clone, Debug, PartialEq, Args)]
struct TransportOptions {
    /// Use TLS. Implied by --cafile and --cert.
    #[arg(long, help_heading = "Transport")]
    tls: bool,
    /// Use WebSocket, with this path [default: /mqtt].
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "/mqtt", value_parser = path, requires = "broker", help_heading = "Transport")]
    websocket: Option<String>,
    /// Use QUIC instead of TCP. QUIC always uses TLS.
    #[arg(long, conflicts_with = "websocket", help_heading = "Transport")]
    quic: bool,
    /// PEM file with trusted CA certificates [default: those of the operating system].
    #[arg(long, value_name = "FILE", help_heading = "Transport")]
    cafile: Option<PathBuf>,
    /// Client certificate of all clients in PEM format.
    #[arg(
        long,
        value_name = "FILE",
        requires = "key",
        help_heading = "Transport"
    )]
    cert: Option<PathBuf>,
    /// Private key of the client certificate in PEM format.
    #[arg(
        long,
        value_name = "FILE",
        requires = "cert",
        help_heading = "Transport"
    )]
    key: Option<PathBuf>,
    /// Host name in the broker's certificate [default: IP address of the broker].
    #[arg(long, value_name = "NAME", help_heading = "Transport")]
    server_name: Option<String>,
    /// Accept server certificates for other host names.
    #[arg(long, help_heading = "Transport")]
    insecure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mqtt {
    #[value(name = "3.1")]
    Mqtt31,
    #[value(name = "3.1.1")]
    Mqtt311,
    #[value(name = "5")]
    Mqtt5,
}

impl BrokerOptions {
    pub fn target(&self) -> Result<Target, Error> {
        let version = match self.mqtt {
            Mqtt::Mqtt31 => Version::Mqtt31,
            Mqtt::Mqtt311 => Version::Mqtt311,
            Mqtt::Mqtt5 => Version::Mqtt5,
        };
        let mut target = Target::new(self.address(), version)?;
        target.credentials = self.username.clone().zip(self.password.clone());
        target.transport = self.transport.load(self.address())?;
        Ok(target)
    }

    pub fn process(&self) -> Option<Process> {
        let find = if self.transport.quic {
            Process::listening_on_udp
        } else {
            Process::listening_on
        };
        let selected = self.broker_pid.map(Process);
        selected.or_else(|| find(self.address().port()))
    }

    pub fn required_process(&self) -> Result<Process, Error> {
        self.process().ok_or_else(|| {
            let protocol = if self.transport.quic { "UDP" } else { "TCP" };
            Error::Refused(format!(
                "the process of the broker was not found on {protocol} port {}; set its ID with --broker-pid",
                self.address().port()
            ))
        })
    }

    fn address(&self) -> SocketAddr {
        let port = if self.transport.quic {
            DEFAULT_QUIC_PORT
        } else if self.transport.uses_tls() {
            8883
        } else {
            1883
        };
        self.broker.unwrap_or(([127, 0, 0, 1], port).into())
    }
}

impl TransportOptions {
    fn uses_tls(&self) -> bool {
        self.tls || self.quic || self.cafile.is_some() || self.cert.is_some()
    }

    /// Creates the transport, and reads its certificates.
    fn load(&self, broker: SocketAddr) -> Result<Transport, Error> {
        if !self.uses_tls() && (self.insecure || self.server_name.is_some()) {
            let message = "--insecure and --server-name require TLS; add --cafile, --tls or --quic";
            return Err(Error::Refused(message.into()));
        }
        let settings = TlsSettings {
            authorities: self.cafile.iter().cloned().collect(),
            certificate: self.cert.clone(),
            key: self.key.clone(),
            insecure: self.insecure,
            ..TlsSettings::default()
        };
        let name = self.server_name.clone();
        let name = name.unwrap_or_else(|| broker.ip().to_string());
        let tls = self.uses_tls().then(|| Tls::new(&settings, name));
        match tls.transpose()? {
            Some(tls) if self.quic => Transport::quic(tls),
            tls => Ok(Transport::Tcp {
                tls,
                websocket: self.websocket.clone(),
            }),
        }
    }
}

fn path(text: &str) -> Result<String, String> {
    if text.starts_with('/') {
        Ok(text.to_owned())
    } else {
        Err("does not start with a slash".into())
    }
}
