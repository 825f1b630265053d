//! URL and headers of webhook requests.

use dunlin_http_client::CONNECTION_HEADERS;
use dunlin_http_client::http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use dunlin_http_client::http::uri::{Scheme, Uri};

/// Header by which the web server recognizes repeated requests.
pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Maximum number of HTTP headers in the settings of a webhook.
const MAX_HEADERS: usize = 64;
/// Maximum size in bytes of an HTTP header's name and value together.
const MAX_HEADER_BYTES: usize = 8 << 10;
/// Maximum size in bytes of a webhook's URL.
const MAX_URL_BYTES: usize = 8 << 10;

/// Validated URL and headers of webhook requests.
#[derive(Clone, PartialEq)]
pub(crate) struct Target {
    pub url: Uri,
    pub headers: HeaderMap,
}

impl Target {
    /// Validates the URL and headers.
    ///
    /// # Errors
    /// The URL or a header is invalid. The error message contains no header values.
    pub fn new(url: &str, headers: &[(String, String)]) -> Result<Self, String> {
        Ok(Target {
            url: parse(url)?,
            headers: parse_headers(headers)?,
        })
    }

    /// Replaces the default content type.
    ///
    /// # Errors
    /// The text is not a valid header value.
    pub fn set_content_type(&mut self, text: &str) -> Result<(), String> {
        let value = HeaderValue::from_bytes(text.as_bytes())
            .map_err(|error| format!("content_type: {error}"))?;
        self.headers.insert(CONTENT_TYPE, value);
        Ok(())
    }

    pub fn is_encrypted(&self) -> bool {
        self.url.scheme() == Some(&Scheme::HTTPS)
    }

    /// Returns the URL without its path, for the log. The path can be a secret, for example with chat services.
    pub fn origin(&self) -> String {
        let scheme = self.url.scheme_str().unwrap_or_default();
        let authority = self
            .url
            .authority()
            .map_or("", |authority| authority.as_str());
        format!("{scheme}://{authority}")
    }
}

/// Parses the URL of a request.
///
/// # Errors
/// The URL is invalid. The error message doesn't contain its path.
pub(crate) fn parse(text: &str) -> Result<Uri, String> {
    if text.len() > MAX_URL_BYTES {
        return Err("the url is too long".into());
    }
    let url: Uri = text.parse().map_err(|error| format!("the url: {error}"))?;
    let scheme = url.scheme();
    if scheme != Some(&Scheme::HTTP) && scheme != Some(&Scheme::HTTPS) {
        return Err("the url does not begin with http:// or https://".into());
    }
    let authority = url.authority().map_or("", |authority| authority.as_str());
    if authority.contains('@') {
        return Err("the url contains credentials; use a header instead".into());
    }
    let host = url.host().unwrap_or_default();
    let port = authority.strip_prefix(host).unwrap_or_default();
    if host.is_empty() || (!port.is_empty() && url.port_u16().is_none_or(|port| port == 0)) {
        return Err(format!(
            "the url has no valid host and port in {authority:?}"
        ));
    }
    Ok(url)
}

/// Checks the number of configured headers.
///
/// # Errors
/// There are more than [`MAX_HEADERS`] headers.
pub(crate) fn check_header_count(count: usize) -> Result<(), String> {
    if count > MAX_HEADERS {
        return Err(format!("more than {MAX_HEADERS} headers"));
    }
    Ok(())
}

/// Parses the name of a configured header.
///
/// # Errors
/// The name is invalid or reserved.
pub(crate) fn header_name(name: &str) -> Result<HeaderName, String> {
    let name = HeaderName::from_bytes(name.as_bytes())
        .map_err(|_| format!("{name:?} is not a valid header name"))?;
    if CONNECTION_HEADERS.contains(&name.as_str())
        || name == CONTENT_TYPE
        || name == IDEMPOTENCY_KEY
    {
        return Err(format!("the header {name} cannot be configured"));
    }
    Ok(name)
}

fn parse_headers(given: &[(String, String)]) -> Result<HeaderMap, String> {
    check_header_count(given.len())?;
    let mut headers = HeaderMap::with_capacity(given.len() + 2);
    for (name, value) in given {
        if name.len() + value.len() > MAX_HEADER_BYTES {
            return Err(format!("a header is longer than {MAX_HEADER_BYTES} bytes"));
        }
        let name = header_name(name)?;
        // Rejects line breaks, NUL and other characters that RFC 9110, section 5.5, forbids.
        let value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| format!("the value of the header {name} contains a control character"))?;
        headers.append(name, value);
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(url: &str, headers: &[(&str, &str)]) -> Option<String> {
        let own = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        let headers: Vec<_> = headers.iter().map(own).collect();
        Target::new(url, &headers).err()
    }

    #[test]
    fn urls_need_http_and_a_host() {
        for good in [
            "http://a",
            "https://a.example/x?y=z",
            "http://127.0.0.1:8080/x",
            "https://[::1]:8443/",
            "HTTP://a/",
        ] {
            assert_eq!(why(good, &[]), None, "{good}");
        }
        for bad in [
            "",
            "/x",
            "a.example",
            "ftp://a/",
            "http://",
            "http://user:secret@a/",
            "http://a:0/",
            "http://a:70000/",
            "http://a:x/",
            "http://a b/",
        ] {
            let why = why(bad, &[]).expect(bad);
            assert!(!why.contains("secret"), "{why}");
        }
    }

    #[test]
    fn headers_cannot_inject_lines_or_frame_the_request() {
        assert_eq!(why("http://a", &[("Authorization", "Bearer 1")]), None);
        for (name, value) in [
            ("x", "secret\r\nhost: evil"),
            ("x", "secret\n"),
            ("x", "secret\0"),
            ("x y", "secret"),
            ("x\r\ny", "secret"),
            ("", "secret"),
            ("Host", "secret"),
            ("Content-Length", "secret"),
            ("Transfer-Encoding", "secret"),
            ("Idempotency-Key", "secret"),
        ] {
            let why = why("http://a", &[(name, value)]).expect(name);
            assert!(!why.contains("secret"), "{why}");
        }
        let long = "v".repeat(MAX_HEADER_BYTES);
        assert!(why("http://a", &[("x", &long)]).is_some());
        assert!(why("http://a", &[("x", "v"); MAX_HEADERS + 1]).is_some());
    }

    #[test]
    fn the_origin_contains_no_path() {
        let target = Target::new("https://a.example:8443/secret?token=1", &[]).unwrap();
        assert_eq!(target.origin(), "https://a.example:8443");
    }
}
