//! Parser for broker URLs such as `mqtt://user:password@host:port/topic`, used by the option `-L`.

use dunlin_net::client::parse_address;
use dunlin_text::percent;

/// Parsed broker URL. Only its syntax has been checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Url {
    pub username: Option<String>,
    pub password: Option<String>,
    pub host: String,
    pub port: Option<u16>,
    pub tls: bool,
    pub websocket: bool,
    pub quic: bool,
    /// Path including its leading slash, or an empty string. Contains the topic, or the endpoint for WebSocket URLs.
    pub path: String,
}

impl Url {
    pub fn parse(text: &str) -> Result<Url, String> {
        // Errors don't repeat the URL, which may contain a password.
        let error = |why: &str| format!("the URL {why}");
        let (scheme, rest) = text.split_once("://").ok_or_else(|| {
            error("has no scheme; use mqtt://, mqtts://, quic://, ws:// or wss://")
        })?;
        let (tls, websocket) = match scheme {
            "mqtt" | "tcp" => (false, false),
            "mqtts" | "ssl" | "tls" | "quic" => (true, false),
            "ws" => (false, true),
            "wss" => (true, true),
            _ => {
                return Err(error(
                    "has an unknown scheme; use mqtt://, mqtts://, quic://, ws:// or wss://",
                ));
            }
        };
        // The path is a topic, in which `#`, `?`, spaces and dots have no special meaning.
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(user), address),
            None => (None, authority),
        };
        let (username, password) = match user.map(|user| user.split_once(':').ok_or(user)) {
            Some(Ok((name, password))) => (Some(name), Some(password)),
            Some(Err(name)) => (Some(name), None),
            None => (None, None),
        };
        let decode = |part: Option<&str>| part.map(decode).transpose();
        let address = parse_address(address).map_err(|why| format!("the URL is invalid: {why}"))?;
        Ok(Url {
            username: decode(username).map_err(error)?,
            password: decode(password).map_err(error)?,
            host: address.host().trim_matches(['[', ']']).into(),
            port: address.port_u16(),
            tls,
            websocket,
            quic: scheme == "quic",
            path: path.into(),
        })
    }
}

/// Decodes percent-encoding (RFC 3986, 2.1), which user names and passwords need for colons and at signs.
fn decode(text: &str) -> Result<String, &'static str> {
    percent::decode(text)
        .ok_or("has a % without two hexadecimal digits, or a user or password that is not UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_url_parts() {
        let url = Url::parse("mqtts://ada:l%3Ao%40ve@far:8884/a/b").expect("a URL");
        let expected = Url {
            username: Some("ada".into()),
            password: Some("l:o@ve".into()),
            host: "far".into(),
            port: Some(8884),
            tls: true,
            websocket: false,
            quic: false,
            path: "/a/b".into(),
        };
        assert_eq!(url, expected);
        let url = Url::parse("ws://[::1]:8080/mqtt").expect("a URL");
        assert_eq!((url.host.as_str(), url.port), ("::1", Some(8080)));
        assert!(url.websocket && !url.tls && url.username.is_none());
        let url = Url::parse("mqtt://[::1]").expect("a URL");
        assert_eq!((url.host.as_str(), url.port), ("::1", None));
        let url = Url::parse("quic://far/a").expect("a URL");
        assert!(url.quic && url.tls && !url.websocket);
    }

    #[test]
    fn invalid_urls_are_explained() {
        for text in [
            "far",
            "http://far",
            "mqtt://",
            "mqtt://far:x",
            "mqtt://a%4@far",
            "mqtt://ada:secret@far:x",
            "mqtt://ada:secret/1@far",
            "mqt://ada:secret@far",
        ] {
            let error = Url::parse(text).expect_err(text);
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
