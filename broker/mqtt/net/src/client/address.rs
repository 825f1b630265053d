//! Hosts and ports as people write them in URLs and options.

use http::uri::{Authority, InvalidUri};

/// Reason why a text is not a host with an optional port. Doesn't repeat the text, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum InvalidAddress {
    #[error("the host is missing")]
    NoHost,
    #[error("the host is invalid ({0})")]
    Host(InvalidUri),
    #[error("the port is not a number from 0 to 65535")]
    Port,
    #[error("a user name or password is not allowed before the host")]
    Credentials,
}

/// Parses `host` or `host:port`. An IPv6 address with a port may lack its brackets, and gets them in the result.
///
/// # Errors
/// The text has another form.
pub fn parse_address(text: &str) -> Result<Authority, InvalidAddress> {
    if text.contains('@') {
        return Err(InvalidAddress::Credentials);
    }
    let parsed = match text.rsplit_once(':') {
        Some(("", _)) => return Err(InvalidAddress::NoHost),
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => {
            format!("[{host}]:{port}").parse()
        }
        _ => text.parse(),
    };
    let address: Authority = parsed.map_err(InvalidAddress::Host)?;
    if address.port().is_none() && address.host() != address.as_str() {
        return Err(InvalidAddress::Port);
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_host_and_may_have_a_port() {
        for (text, host, port) in [
            ("far", "far", None),
            ("my_broker:1883", "my_broker", Some(1883)),
            ("[::1]", "[::1]", None),
            ("::1:1883", "[::1]", Some(1883)),
            ("[fe80::1%eth0]:1", "[fe80::1%eth0]", Some(1)),
        ] {
            let address = parse_address(text).unwrap();
            assert_eq!((address.host(), address.port_u16()), (host, port));
        }
        for text in [
            "",
            ":1",
            "far:",
            "far:x",
            "far:65536",
            "a b",
            "ada:secret@far",
        ] {
            let error = parse_address(text).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
