//! Errors of outgoing connections before any handshake.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use quinn::crypto::rustls::NoInitialCipherSuite;
use rustls::client::VerifierBuilderError;

use crate::pem::PemError;

/// Reason why a host cannot be reached. If the host has several addresses, this is the error of the first one.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("cannot resolve {0}: {1}")]
    Resolve(String, io::Error),
    #[error("cannot resolve {0}: timed out")]
    LookupTimedOut(String),
    #[error("{0} has no usable address")]
    NoAddress(String),
    #[error("cannot connect to {0}: {1}")]
    Connect(SocketAddr, io::Error),
    #[error("cannot connect to {0}: connection timed out")]
    TimedOut(SocketAddr),
}

/// Reason why the TLS or QUIC settings of a client cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsConfigError {
    #[error("tls: cannot load the CA certificates of the system: {0}")]
    SystemAuthorities(rustls_native_certs::Error),
    #[error("tls: the system has no CA certificates; configure a CA file")]
    NoSystemAuthorities,
    #[error("tls CA certificate {0}: {1}")]
    AuthorityFile(PathBuf, PemError),
    #[error("tls CA certificate {0}: {1}")]
    Authority(PathBuf, rustls::Error),
    #[error("tls: cannot use the CA certificates: {0}")]
    Verifier(VerifierBuilderError),
    #[error("tls certificate {0}: {1}")]
    CertificateFile(PathBuf, PemError),
    #[error("tls certificate {0}: {1}")]
    Certificate(PathBuf, rustls::Error),
    #[error("tls key {0}: {1}")]
    KeyFile(PathBuf, PemError),
    #[error("tls: {key} is not the key of {certificate}")]
    KeyMismatch { key: PathBuf, certificate: PathBuf },
    #[error("tls: certificate and key must be configured together")]
    IncompleteIdentity,
    #[error("quic: {0}")]
    QuicCipherSuite(NoInitialCipherSuite),
    #[error(
        "quic: the keep-alive interval is too long: twice the interval must fit into QUIC's idle timeout, which is \
         less than 2^62 ms"
    )]
    QuicKeepAlive,
}
