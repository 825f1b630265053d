//! The PROXY protocol, with which load balancers send the address of the client before its first byte.
//!
//! See <https://www.haproxy.org/download/2.8/doc/proxy-protocol.txt>. This module finds the end of the header, and the
//! `proxy-header` crate parses it. It never reads more than the header from the socket, so the next layer can read
//! directly from it.

use std::io;
use std::net::SocketAddr;

use proxy_header::{ParseConfig, ProxyHeader, SslInfo, Tlv};
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::certificate::ClientCertificate;
use crate::settings::ProxyTls;

/// Maximum length of a version 1 header: "PROXY UNKNOWN" with the longest addresses and ports (PROXY protocol, 2.1).
const MAX_V1_BYTES: usize = 107;
/// Maximum length of the addresses and extensions in a version 2 header. Enough for a typical client certificate.
const MAX_V2_BODY_BYTES: usize = 4096;

const V1_START: &[u8] = b"PROXY ";
const V2_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_FIXED_BYTES: usize = 16;

/// Size in bytes of the first read from a connection. No PROXY header is shorter, so this never reads data that follows
/// the header.
const FIRST_READ_BYTES: usize = V2_START.len();

/// PP2_SUBTYPE_SSL_CLIENT_CERT: the DER-encoded client certificate. Older versions of the specification don't contain
/// it.
const CLIENT_CERTIFICATE: u8 = 0x28;

/// Content of a PROXY header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub source: ClientSource,
    /// Whether the client uses TLS to connect to the proxy.
    pub tls: bool,
    /// Client certificate, verified by the proxy.
    pub certificate: Option<Box<ClientCertificate>>,
}

/// Source of a proxied connection, according to the PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientSource {
    /// A client with this address has connected to the proxy.
    Client(SocketAddr),
    /// A client whose address is unknown, because the header contains UNKNOWN, UNSPEC or the path of a unix socket.
    Unknown,
    /// The proxy itself has opened the connection (LOCAL), for example for a health check.
    Proxy,
}

/// Reads a PROXY header from the start of `stream`.
pub(crate) async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> Result<Header, Error> {
    let mut header = Vec::new();
    loop {
        match parse_partial(&header)? {
            ParseProgress::Complete(header) => return Ok(header),
            ParseProgress::Incomplete(missing) => {
                let start = header.len();
                header.resize(start + missing, 0);
                stream
                    .read_exact(&mut header[start..])
                    .await
                    .map_err(Error::Read)?;
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ParseProgress {
    /// The header is incomplete. At least this number of bytes is missing, so they can be read without reading data
    /// that follows the header.
    Incomplete(usize),
    Complete(Header),
}

/// Parses the received part of a PROXY header. If the header is incomplete, returns how many bytes to read next.
pub(crate) fn parse_partial(header: &[u8]) -> Result<ParseProgress, Error> {
    let starts_like = |start: &[u8]| {
        let shared = header.len().min(start.len());
        header[..shared] == start[..shared]
    };
    if !starts_like(V1_START) && !starts_like(V2_START) {
        return Err(Error::Missing);
    }
    if header.len() < FIRST_READ_BYTES {
        return Ok(ParseProgress::Incomplete(FIRST_READ_BYTES - header.len()));
    }
    let missing = if starts_like(V1_START) {
        missing_bytes_v1(header)?
    } else {
        missing_bytes_v2(header)?
    };
    if missing > 0 {
        return Ok(ParseProgress::Incomplete(missing));
    }
    parse(header).map(ParseProgress::Complete)
}

/// Returns the minimum number of missing bytes of a version 1 header. The header ends with CR LF, so at least two bytes
/// are missing until the CR was read. This causes many small reads per connection, which version 2 avoids by sending
/// the length.
fn missing_bytes_v1(header: &[u8]) -> Result<usize, Error> {
    if header.ends_with(b"\r\n") {
        return Ok(0);
    }
    let missing = if header.ends_with(b"\r") { 1 } else { 2 };
    if header.len() + missing > MAX_V1_BYTES {
        Err(Error::TooLong)
    } else {
        Ok(missing)
    }
}

fn missing_bytes_v2(header: &[u8]) -> Result<usize, Error> {
    let Some(fixed) = header.get(..V2_FIXED_BYTES) else {
        return Ok(V2_FIXED_BYTES - header.len());
    };
    let body = usize::from(u16::from_be_bytes([fixed[14], fixed[15]]));
    if body > MAX_V2_BODY_BYTES {
        return Err(Error::TooLong);
    }
    Ok((V2_FIXED_BYTES + body).saturating_sub(header.len()))
}

fn parse(bytes: &[u8]) -> Result<Header, Error> {
    let parsed = ProxyHeader::parse(bytes, ParseConfig::default());
    let (header, length) = parsed.map_err(|_| Error::Malformed)?;
    if length != bytes.len() {
        return Err(Error::Malformed);
    }
    let is_local = bytes.starts_with(V2_START) && bytes[V2_START.len()] & 0x0F == 0;
    let source = match header.proxied_address() {
        _ if is_local => ClientSource::Proxy,
        Some(proxied) => {
            let ip = proxied.source.ip().to_canonical();
            ClientSource::Client(SocketAddr::new(ip, proxied.source.port()))
        }
        None => ClientSource::Unknown,
    };
    let tls = header.ssl().filter(|tls| tls.client_ssl() && !is_local);
    Ok(Header {
        source,
        tls: tls.is_some(),
        certificate: tls.as_ref().and_then(verified_certificate).map(Box::new),
    })
}

fn verified_certificate(tls: &SslInfo<'_>) -> Option<ClientCertificate> {
    // Proxies may also report a successful verification (0) if the client has no certificate.
    let was_sent = tls.client_cert_conn() || tls.client_cert_sess();
    if !was_sent || tls.verify() != 0 {
        return None;
    }
    let whole = tls.tlvs().flatten().find_map(|field| match field {
        Tlv::Custom(CLIENT_CERTIFICATE, der) => Some(der),
        _ => None,
    });
    match whole {
        Some(der) => ClientCertificate::from_der(&CertificateDer::from(&der[..])),
        None => Some(ClientCertificate::with_common_name(tls.cn())),
    }
}

impl Header {
    /// Checks whether the client's connection to the proxy meets the requirements of the listener. Connections of the
    /// proxy itself, such as health checks, always meet them.
    pub fn check(&self, required: ProxyTls) -> Result<(), Error> {
        match required {
            _ if self.source == ClientSource::Proxy => Ok(()),
            ProxyTls::Required if !self.tls => Err(Error::NoTls),
            ProxyTls::Certificate if self.certificate.is_none() => Err(Error::NoCertificate),
            _ => Ok(()),
        }
    }
}

/// Reason for refusing a PROXY header.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection doesn't start with a PROXY header.
    #[error(
        "the connection does not start with a PROXY header: the client bypassed the proxy, \
         or the proxy does not send one"
    )]
    Missing,
    /// The header exceeds 107 bytes (version 1), or its addresses and extensions exceed 4 KiB (version 2).
    #[error("the PROXY header is too long")]
    TooLong,
    /// The header violates the specification of the PROXY protocol.
    #[error("the PROXY header is malformed")]
    Malformed,
    /// The header doesn't report that the client uses TLS.
    #[error(
        "the PROXY header does not say that the client used TLS: the client connected without \
         TLS, or the proxy does not report TLS (in HAProxy, set send-proxy-v2-ssl)"
    )]
    NoTls,
    /// The header contains no verified client certificate.
    #[error(
        "the PROXY header names no verified client certificate: the client has none, or the \
         proxy does not report certificates (in HAProxy, set send-proxy-v2-ssl-cn)"
    )]
    NoCertificate,
    /// The connection was closed or failed before the end of the header.
    #[error("{}", describe_read(.0))]
    Read(io::Error),
}

fn describe_read(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return "the connection was closed before the end of the PROXY header".into();
    }
    format!("PROXY header: {error}")
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Parses a PROXY header piece by piece, like `read_header`. Also returns the number of bytes read.
    fn read(bytes: &[u8]) -> (Result<Header, String>, usize) {
        let mut taken = 0;
        loop {
            match parse_partial(&bytes[..taken]) {
                Err(error) => return (Err(error.to_string()), taken),
                Ok(ParseProgress::Complete(header)) => return (Ok(header), taken),
                Ok(ParseProgress::Incomplete(missing)) if taken + missing > bytes.len() => {
                    return (Err("ended".into()), taken);
                }
                Ok(ParseProgress::Incomplete(missing)) => taken += missing,
            }
        }
    }

    fn client(address: &str) -> ClientSource {
        ClientSource::Client(address.parse().expect("an address"))
    }

    fn v2(command_and_family: [u8; 2], body: &[u8]) -> Vec<u8> {
        let length = u16::try_from(body.len()).expect("short");
        [V2_START, &command_and_family, &length.to_be_bytes(), body].concat()
    }

    const V4_BODY: [u8; 12] = [192, 0, 2, 7, 10, 0, 0, 1, 0xC0, 0x01, 0x07, 0x5B];

    #[test]
    fn headers_are_consumed_exactly() {
        let mut v6_body = [0; 36];
        v6_body[15] = 1;
        v6_body[32..34].copy_from_slice(&[0x01, 0xBB]);
        let mut mapped_body = v6_body;
        mapped_body[10..16].copy_from_slice(&[0xFF, 0xFF, 192, 0, 2, 7]);
        let with_extension = [&V4_BODY[..], &[0x04, 0, 2, 0, 0]].concat();
        let table: &[(Vec<u8>, ClientSource)] = &[
            (
                b"PROXY TCP4 192.0.2.7 10.0.0.1 49153 1883\r\n".to_vec(),
                client("192.0.2.7:49153"),
            ),
            (
                b"PROXY TCP6 2001:db8::7 ::1 1 2\r\n".to_vec(),
                client("[2001:db8::7]:1"),
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), ClientSource::Unknown),
            (
                b"PROXY UNKNOWN ffff:: ffff:: 1 2\r\n".to_vec(),
                ClientSource::Unknown,
            ),
            (v2([0x21, 0x11], &V4_BODY), client("192.0.2.7:49153")),
            (v2([0x21, 0x11], &with_extension), client("192.0.2.7:49153")),
            (v2([0x21, 0x21], &v6_body), client("[::1]:443")),
            (v2([0x21, 0x21], &mapped_body), client("192.0.2.7:443")),
            (v2([0x21, 0x31], &[0; 216]), ClientSource::Unknown),
            (v2([0x21, 0x00], &[]), ClientSource::Unknown),
            (v2([0x20, 0x00], &[]), ClientSource::Proxy),
            (v2([0x20, 0x11], &V4_BODY), ClientSource::Proxy),
        ];
        for (header, source) in table {
            let followed = [header, &b"\x10\x0c\r\n and MQTT"[..]].concat();
            let (read, taken) = read(&followed);
            let read = read.expect("a header");
            assert_eq!((read.source, taken), (*source, header.len()), "{header:?}");
            assert_eq!((read.tls, read.certificate), (false, None));
        }
    }

    #[tokio::test]
    async fn a_header_may_arrive_in_single_bytes() {
        let (mut proxy, mut server) = tokio::io::duplex(1);
        let header = v2([0x21, 0x11], &V4_BODY);
        let v1 = b"PROXY TCP4 192.0.2.7 10.0.0.1 49153 1883\r\n".to_vec();
        for header in [header, v1] {
            let (sent, source) = tokio::join!(proxy.write_all(&header), read_header(&mut server));
            sent.expect("a duplex that is open");
            assert_eq!(source.expect("a header").source, client("192.0.2.7:49153"));
        }
    }

    fn field(kind: u8, value: &[u8]) -> Vec<u8> {
        let length = u16::try_from(value.len()).expect("short");
        [&[kind], &length.to_be_bytes()[..], value].concat()
    }

    /// Parses a PROXY header with TLS information (PP2_TYPE_SSL), which consists of client flags, verification result
    /// and additional fields.
    fn with_tls(flags: u8, verify: u32, fields: &[u8]) -> Header {
        let tls = [&[flags], &verify.to_be_bytes()[..], fields].concat();
        let bytes = v2([0x21, 0x11], &[&V4_BODY[..], &field(0x20, &tls)].concat());
        read(&bytes).0.expect("a header")
    }

    #[test]
    fn only_verified_client_certificates_are_accepted() {
        let name = [field(0x21, b"TLSv1.3"), field(0x22, "Zoë".as_bytes())].concat();
        for flags in [3, 5, 7] {
            let certificate = with_tls(flags, 0, &name).certificate;
            let certificate = certificate.expect("a certificate");
            assert_eq!(certificate.common_name.as_deref(), Some("Zoë"));
            assert_eq!(certificate.subject, "", "the header has no subject");
        }
        for (flags, verify) in [(1, 0), (3, 1), (2, 0), (0, 0)] {
            let header = with_tls(flags, verify, &name);
            assert_eq!((header.tls, header.certificate), (flags & 1 == 1, None));
        }
        let cut_short = with_tls(3, 0, &[0x22, 0xFF, 0xFF, b'x']).certificate;
        assert_eq!(cut_short.expect("a certificate").common_name, None);
        let no_certificate = with_tls(3, 0, &[name, field(0x28, b"no DER")].concat());
        assert_eq!(no_certificate.certificate, None);
    }

    #[test]
    fn invalid_headers_are_refused() {
        let too_long = format!("PROXY UNKNOWN {}\r\n", "x".repeat(92));
        let table: &[(Vec<u8>, Error)] = &[
            (
                b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00".to_vec(),
                Error::Missing,
            ),
            (
                b"PROXYTCP4 1.1.1.1 2.2.2.2 1 2\r\n".to_vec(),
                Error::Missing,
            ),
            (
                b"PROXY TCP4 1.1.1.1 2.2.2.2 1 65536\r\n".to_vec(),
                Error::Malformed,
            ),
            (b"PROXY TCP4 ::1 ::1 1 2\r\n".to_vec(), Error::Malformed),
            (
                b"PROXY TCP9 1.1.1.1 2.2.2.2 1 2\r\n".to_vec(),
                Error::Malformed,
            ),
            (
                b"PROXY TCP4 1.1.1.1 2.2.2.2 1 2\rx\r\n".to_vec(),
                Error::Malformed,
            ),
            (too_long.into_bytes(), Error::TooLong),
            (v2([0x21, 0x11], &[0; 11]), Error::Malformed),
            (v2([0x31, 0x11], &V4_BODY), Error::Malformed),
            (v2([0x21, 0x77], &V4_BODY), Error::Malformed),
            (
                v2([0x21, 0x11], &[0; MAX_V2_BODY_BYTES + 1]),
                Error::TooLong,
            ),
        ];
        for (header, error) in table {
            assert_eq!(read(header).0, Err(error.to_string()), "{header:?}");
        }
    }
}
