//! Broker address and connection settings from the command line options and the URL.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{PropertiesBuf, Property, Version};
use dunlin_net::client::{
    self, DEFAULT_QUIC_PORT, QuicConfig, QuicFailure, ReadWrite, TlsFailure, TlsSettings,
};
use dunlin_session::client::{Options, Will};
use rustls::ClientConfig;

use crate::Failure;
use crate::options::{ConnectOptions, ProtocolVersion};
use crate::url::Url;

/// Maximum time for the QUIC handshake. Shorter than for TCP, because firewalls often drop UDP without a response.
const QUIC_CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Remote broker with the settings for connecting to it.
pub(crate) struct Broker {
    transport: Transport,
    /// Protocol versions to try. The first one is used for the next connection.
    pub versions: &'static [Version],
    /// Whether the exit code for a refused connection is the reason code of MQTT 5 instead of the return code of MQTT
    /// 3.1.1.
    pub has_v5_exit_codes: bool,
    pub options: Options,
    /// Topic from the path of the URL. WebSocket URLs contain no topic.
    pub topic: Option<String>,
    pub debug: bool,
}

enum Transport {
    Unix(PathBuf),
    Tcp {
        host: String,
        port: u16,
        from: Option<std::net::IpAddr>,
        tls: Option<Arc<ClientConfig>>,
        /// Path of the WebSocket endpoint.
        websocket: Option<String>,
    },
    Quic {
        host: String,
        port: u16,
        from: Option<std::net::IpAddr>,
        config: QuicConfig,
    },
}

impl Broker {
    /// Combines the command line options and the URL.
    ///
    /// # Errors
    /// Describes an invalid option or combination of options.
    pub fn new(args: &ConnectOptions) -> Result<Broker, String> {
        let url = args.url.as_deref().map(Url::parse).transpose()?;
        let mut options = options(args)?;
        if let Some(url) = &url {
            options.username = options.username.or_else(|| url.username.clone());
            let password = url.password.clone().map(String::into_bytes);
            options.password = options.password.or(password);
        }
        let versions: &[_] = match args.protocol_version {
            Some(ProtocolVersion::Mqtt31) => &[Version::Mqtt31],
            Some(ProtocolVersion::Mqtt311) => &[Version::Mqtt311],
            Some(ProtocolVersion::Mqtt5) => &[Version::Mqtt5],
            None => &[Version::Mqtt5, Version::Mqtt311],
        };
        let topic = url.as_ref().filter(|url| !url.websocket);
        let topic = topic.and_then(|url| url.path.strip_prefix('/'));
        let mut broker = Broker {
            topic: topic.filter(|topic| !topic.is_empty()).map(str::to_owned),
            transport: transport(args, url)?,
            versions,
            has_v5_exit_codes: args.protocol_version == Some(ProtocolVersion::Mqtt5),
            options,
            debug: args.debug,
        };
        if !args.properties.is_empty() || args.session_expiry.is_some() {
            broker.require_version_5()?;
        }
        Ok(broker)
    }

    /// Restricts the connection to MQTT 5, because a command line option requires it.
    ///
    /// # Errors
    /// If an older version was selected.
    pub fn require_version_5(&mut self) -> Result<(), String> {
        if !self.versions[0].has_properties() {
            let message = "properties, -x and --retain-as-published require MQTT 5; remove -V";
            return Err(message.into());
        }
        self.versions = &[Version::Mqtt5];
        Ok(())
    }

    /// Returns host and port, unless the broker is behind a Unix socket.
    pub fn host_and_port(&self) -> Option<(&str, u16)> {
        match &self.transport {
            Transport::Unix(_) => None,
            Transport::Tcp { host, port, .. } | Transport::Quic { host, port, .. } => {
                Some((host, *port))
            }
        }
    }

    /// Returns the address of the broker for messages to the user.
    pub fn display_address(&self) -> String {
        match &self.transport {
            Transport::Unix(path) => path.display().to_string(),
            Transport::Tcp { host, port, .. } | Transport::Quic { host, port, .. } => {
                authority(host, *port)
            }
        }
    }

    /// Connects to the broker, including the TLS, WebSocket and QUIC handshakes. The IP addresses of the broker
    /// share `time_limit`.
    ///
    /// # Errors
    /// Returns a message for the user.
    pub async fn connect(&self, time_limit: Duration) -> Result<Box<dyn ReadWrite>, String> {
        let (host, port, from, tls, websocket) = match &self.transport {
            Transport::Unix(path) => {
                let stream = dunlin_os::unix_socket::connect(path).await;
                let stream =
                    stream.map_err(|error| self.describe_connect_error(&error.to_string()))?;
                return Ok(Box::new(stream));
            }
            Transport::Quic {
                host,
                port,
                from,
                config,
            } => {
                let time_limit = time_limit.min(QUIC_CONNECT_TIMEOUT);
                let stream = client::connect_quic(host, *port, host, *from, config, time_limit);
                return stream.await.map_err(|failure| match failure {
                    QuicFailure::Unreachable(error) => self.describe_connect_error(&error),
                    QuicFailure::Tls(failure) => self.tls_error(&failure),
                    QuicFailure::Other(error) => format!("{}: {error}", self.display_address()),
                });
            }
            Transport::Tcp {
                host,
                port,
                from,
                tls,
                websocket,
            } => (host, *port, *from, tls, websocket),
        };
        let stream = client::connect_tcp(host, port, from, time_limit).await;
        let stream = stream.map_err(|error| self.describe_connect_error(&error.to_string()))?;
        let stream: Box<dyn ReadWrite> = match tls {
            Some(config) => {
                let secured = client::connect_tls(stream, host, config).await;
                secured.map_err(|failure| self.tls_error(&failure))?
            }
            None => Box::new(stream),
        };
        match websocket {
            Some(path) => {
                let upgraded =
                    client::connect_websocket(stream, &authority(host, port), path).await;
                upgraded.map_err(|error| format!("{}{path}: {error}", self.display_address()))
            }
            None => Ok(stream),
        }
    }

    fn describe_connect_error(&self, error: &str) -> String {
        let prefix = format!("cannot connect to {}: ", self.display_address());
        let error = error.trim_prefix(&prefix);
        let advice = match self.transport {
            Transport::Quic { .. } => {
                "check that the broker has a QUIC listener and that no firewall blocks UDP"
            }
            _ => "start a broker with `dunlin`",
        };
        format!("{prefix}{error}; set another address with -h and -p, or {advice}")
    }

    /// Describes a TLS error and its solution.
    fn tls_error(&self, failure: &TlsFailure) -> String {
        let advice = match failure {
            TlsFailure::Untrusted => "; set its CA certificate with --cafile",
            TlsFailure::NameMismatch(_) => {
                "; use one of these names with -h, or skip the check with --insecure"
            }
            TlsFailure::NotTls => "; remove the TLS options, or set another port with -p",
            TlsFailure::CertificateRequired => "; set a client certificate with --cert and --key",
            TlsFailure::CertificateRefused(_) => {
                "; set another client certificate with --cert and --key"
            }
            TlsFailure::CaCertificate | TlsFailure::Other(_) => "",
        };
        format!("{}: {failure}{advice}", self.display_address())
    }

    /// Describes why the connection ended before the CONNACK.
    pub fn failure_before_connack(&self, error: &std::io::Error) -> Failure {
        if let Some(failure) = TlsFailure::from_io_error(error) {
            return self.tls_error(&failure).into();
        }
        let advice = match &self.transport {
            Transport::Tcp { tls: None, .. } => {
                "; if this is a TLS port, add --cafile or --tls-use-os-certs"
            }
            _ => "",
        };
        let address = self.display_address();
        Failure::transient(format!("{address} sent no CONNACK: {error}{advice}"))
    }
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

fn transport(args: &ConnectOptions, url: Option<Url>) -> Result<Transport, String> {
    if let Some(path) = &args.unix {
        return Ok(Transport::Unix(path.clone()));
    }
    let is_quic = url.as_ref().map_or(args.quic, |url| url.quic);
    if args.quic && !is_quic {
        return Err("--quic conflicts with the scheme of the URL; use a quic:// URL".into());
    }
    let requests_tls = is_quic
        || args.cafile.is_some()
        || args.capath.is_some()
        || args.cert.is_some()
        || args.tls_use_os_certs
        || args.port == Some(8883);
    let has_tls = requests_tls || url.as_ref().is_some_and(|url| url.tls);
    if args.insecure && !has_tls {
        return Err(
            "--insecure requires TLS; add --cafile or --tls-use-os-certs, or use an mqtts:// URL"
                .into(),
        );
    }
    let settings = TlsSettings {
        authorities: args.cafile.iter().chain(&args.capath).cloned().collect(),
        certificate: args.cert.clone(),
        key: args.key.clone(),
        alpn: args.tls_alpn.iter().cloned().collect(),
        insecure: args.insecure,
        only_tls13: args.tls_version.as_deref() == Some("tlsv1.3"),
    };
    let websocket = url.as_ref().filter(|url| url.websocket);
    let websocket = websocket.map(|url| match url.path.as_str() {
        "" => "/mqtt".to_owned(),
        path => path.to_owned(),
    });
    let default_port = match (websocket.is_some(), has_tls) {
        (false, false) => 1883,
        (false, true) => 8883,
        (true, false) => 80,
        (true, true) => 443,
    };
    let (host, port) = match url {
        Some(url) => (Some(url.host), url.port),
        None => (args.host.clone(), args.port),
    };
    let host = host.unwrap_or_else(|| "localhost".into());
    if is_quic {
        let keep_alive = Duration::from_secs(args.keep_alive.into());
        return Ok(Transport::Quic {
            host,
            port: port.unwrap_or(DEFAULT_QUIC_PORT),
            from: args.bind,
            config: client::tls_config(&settings)
                .and_then(|tls| QuicConfig::new(&tls, keep_alive))
                .map_err(|error| error.to_string())?,
        });
    }
    Ok(Transport::Tcp {
        host,
        port: port.unwrap_or(default_port),
        from: args.bind,
        tls: has_tls
            .then(|| client::tls_config(&settings))
            .transpose()
            .map_err(|error| error.to_string())?,
        websocket,
    })
}

fn options(args: &ConnectOptions) -> Result<Options, String> {
    let mut options = Options {
        client_id: client_id(args),
        clean_start: !args.keep_session,
        session_expiry: args
            .session_expiry
            .unwrap_or(if args.keep_session { u32::MAX } else { 0 }),
        keep_alive: args.keep_alive,
        username: args.username.clone(),
        password: args.resolve_password()?,
        will: None,
        ..Options::default()
    };
    let mut others = PropertiesBuf::new();
    for property in args
        .properties
        .for_command("connect")?
        .as_properties()
        .iter()
    {
        match property {
            Property::SessionExpiryInterval(seconds) => options.session_expiry = seconds,
            Property::ReceiveMaximum(count) => options.receive_maximum = count,
            Property::MaximumPacketSize(bytes) => options.maximum_packet_size = bytes,
            Property::TopicAliasMaximum(count) => options.topic_alias_maximum = count,
            // Can't fail, because the property was already encoded in another `PropertiesBuf`.
            other => others.push(other).map_err(|error| error.to_string())?,
        }
    }
    options.properties = others;
    let properties = args.properties.for_command("will")?;
    options.will = args.will_topic.clone().map(|topic| Will {
        qos: args.will_qos,
        retain: args.will_retain,
        topic,
        payload: args.will_payload.clone().unwrap_or_default().into_bytes(),
        properties,
    });
    Ok(options)
}

/// Returns the client ID. Without an option for it, creates one, because MQTT 3.1 requires a client ID and it makes
/// logs easier to read.
fn client_id(args: &ConnectOptions) -> String {
    let process = std::process::id();
    match (&args.id, &args.id_prefix) {
        (Some(id), _) => id.clone(),
        (None, Some(prefix)) => format!("{prefix}{process}"),
        (None, None) => format!("dunlin-{process}"),
    }
}
