//! Words and texts for the TLS directives of listeners and bridges.

use crate::mosquitto::arguments::Word;

/// Versions of TLS.
pub const TLS_VERSIONS: &[Word] = &[
    ("tlsv1.3", Ok("1.3")),
    ("tlsv1.2", Ok("1.2")),
    (
        "tlsv1.1",
        Err("TLS 1.1 is insecure and not supported; use tlsv1.2"),
    ),
];

/// Warning for directives that select cipher suites.
pub const CIPHERS_IGNORED: &str =
    "cipher suites are not configurable; only secure ones are enabled";

/// Error for directives about pre-shared keys of clients.
pub const PSK_UNSUPPORTED: &str = "TLS with pre-shared keys is not supported; use certfile and \
                                   keyfile, and require_certificate to authenticate clients";
