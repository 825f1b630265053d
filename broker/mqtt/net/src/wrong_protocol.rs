//! Detects clients that use another protocol than the port expects, such as TLS on a port without TLS.

/// Protocol that a port expects in the first bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedProtocol {
    /// MQTT.
    Mqtt,
    /// TLS.
    Tls,
    /// A WebSocket upgrade request.
    WebSocket,
}

/// Protocol that a client uses, according to the first bytes that it has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DetectedProtocol {
    Mqtt,
    Tls,
    Http,
    /// A PROXY protocol header.
    ProxyHeader,
}

impl DetectedProtocol {
    fn of(first: &[u8]) -> Option<Self> {
        match first {
            [0x10, ..] => Some(Self::Mqtt),
            [0x16, 0x03, ..] => Some(Self::Tls),
            [b'P', b'R', b'O', b'X', b'Y', b' ', ..] | [b'\r', b'\n', b'\r', b'\n', 0, ..] => {
                Some(Self::ProxyHeader)
            }
            [b'A'..=b'Z', b'A'..=b'Z', b'A'..=b'Z', ..] => Some(Self::Http),
            _ => None,
        }
    }
}

/// Returns advice for the operator if the first bytes of a connection belong to a known protocol other than the
/// expected one. Otherwise returns `None`.
pub fn detect_wrong_protocol(expected: ExpectedProtocol, first: &[u8]) -> Option<&'static str> {
    let detected = DetectedProtocol::of(first)?;
    Some(match (expected, detected) {
        (ExpectedProtocol::Mqtt, DetectedProtocol::Mqtt)
        | (ExpectedProtocol::Tls, DetectedProtocol::Tls)
        | (ExpectedProtocol::WebSocket, DetectedProtocol::Http) => return None,
        (_, DetectedProtocol::ProxyHeader) => {
            "a proxy sends PROXY headers, which this listener does not expect: set \
             proxy_protocol = true, or disable them in the proxy"
        }
        (ExpectedProtocol::Mqtt, DetectedProtocol::Tls) => {
            "the client uses TLS, but this listener does not: connect to a listener with TLS, or \
             disable TLS in the client"
        }
        (ExpectedProtocol::Mqtt, DetectedProtocol::Http) => {
            "the client uses HTTP, but this listener expects MQTT: WebSocket clients need a listener \
             with protocol = \"websockets\", and the dashboard and the API use admin.address"
        }
        (ExpectedProtocol::Tls, DetectedProtocol::Mqtt) => {
            "the client uses MQTT without TLS, but this listener requires TLS: enable TLS in the \
             client (mqtts://), or connect to a listener without TLS"
        }
        (ExpectedProtocol::Tls, DetectedProtocol::Http) => {
            "the client uses HTTP without TLS, but this listener requires TLS: use wss:// instead of \
             ws://, or connect to a listener without TLS"
        }
        (ExpectedProtocol::WebSocket, DetectedProtocol::Mqtt) => {
            "the client uses MQTT without WebSocket, but this listener requires WebSocket: enable it \
             in the client (ws://), or connect to a listener with protocol = \"mqtt\""
        }
        (ExpectedProtocol::WebSocket, DetectedProtocol::Tls) => {
            "the client uses TLS, but this listener does not: use ws:// instead of wss://, or \
             connect to a listener with TLS"
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_protocols_are_detected() {
        let mqtt = b"\x10\x10\0\x04MQTT";
        let tls = b"\x16\x03\x01\x02\0\x01";
        let http = b"GET / HTTP/1.1\r\n";
        for (expected, first, expected_advice) in [
            (ExpectedProtocol::Mqtt, &mqtt[..], None),
            (ExpectedProtocol::Mqtt, tls, Some("uses TLS")),
            (ExpectedProtocol::Mqtt, http, Some("uses HTTP")),
            (
                ExpectedProtocol::Mqtt,
                b"PROXY TCP4 ",
                Some("proxy_protocol"),
            ),
            (
                ExpectedProtocol::Mqtt,
                b"\r\n\r\n\0\r\nQUIT\n",
                Some("proxy_protocol"),
            ),
            (ExpectedProtocol::Mqtt, b"\xc0\0", None),
            (ExpectedProtocol::Mqtt, b"GE", None),
            (ExpectedProtocol::Tls, mqtt, Some("MQTT without TLS")),
            (ExpectedProtocol::Tls, tls, None),
            (ExpectedProtocol::Tls, http, Some("HTTP without TLS")),
            (
                ExpectedProtocol::WebSocket,
                mqtt,
                Some("MQTT without WebSocket"),
            ),
            (ExpectedProtocol::WebSocket, tls, Some("wss://")),
            (ExpectedProtocol::WebSocket, http, None),
        ] {
            let advice = detect_wrong_protocol(expected, first);
            assert_eq!(
                advice.is_some(),
                expected_advice.is_some(),
                "{expected:?} {first:?}"
            );
            assert!(
                advice
                    .unwrap_or_default()
                    .contains(expected_advice.unwrap_or_default())
            );
        }
    }
}
