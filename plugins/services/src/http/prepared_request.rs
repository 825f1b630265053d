//! Validated requests, and redirects derived from them.

use std::collections::BTreeSet;

use bytes::Bytes;
use dunlin_http_client::CONNECTION_HEADERS;
use dunlin_http_client::http::header::{
    AUTHORIZATION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_LOCATION, CONTENT_TYPE, COOKIE,
};
use dunlin_http_client::http::{self, HeaderMap, HeaderName, HeaderValue, Method};

use super::message::{HttpError, Request, Response};
use super::url::Url;

/// Maximum body size of requests and responses, except for connectors.
pub(super) const MAX_BODY_BYTES: usize = 1 << 20;

/// Maximum number of header fields in requests and responses.
pub(super) const MAX_HEADER_FIELDS: usize = 64;

/// Maximum length of a header field, including its name.
pub(super) const MAX_HEADER_FIELD_BYTES: usize = 8 << 10;

/// HTTP request of a plugin after validation.
#[derive(Clone, Debug)]
pub(super) struct PreparedRequest {
    pub method: Method,
    pub url: Url,
    headers: HeaderMap,
    body: Bytes,
}

impl PreparedRequest {
    /// Validates everything in a request except its origin.
    pub(super) fn new(request: &Request, max_body_bytes: usize) -> Result<Self, HttpError> {
        let failed = HttpError::Failed;
        let method = method(&request.method).map_err(failed)?;
        let url = Url::parse(&request.url).map_err(failed)?;
        if request.body.len() > max_body_bytes {
            let length = request.body.len();
            return Err(failed(format!("request body is too long: {length} bytes")));
        }
        if !request.body.is_empty() && matches!(method, Method::GET | Method::HEAD) {
            return Err(failed(format!("{method} requests must not have a body")));
        }
        Ok(Self {
            method,
            url,
            headers: headers(&request.headers).map_err(failed)?,
            body: Bytes::copy_from_slice(&request.body),
        })
    }

    /// Converts the request to the type of the `http` crate.
    pub(super) fn to_http(&self) -> Result<http::Request<Option<Bytes>>, HttpError> {
        let failed = |error: http::Error| HttpError::Failed(error.to_string());
        let mut request = http::Request::builder()
            .method(self.method.clone())
            .uri(self.url.to_string())
            .body(self.has_body().then(|| self.body.clone()))
            .map_err(failed)?;
        *request.headers_mut() = self.headers.clone();
        Ok(request)
    }

    /// Returns whether the request is sent with a body. `POST`, `PUT` and `PATCH` requests always
    /// are, because they need a `Content-Length` field even if the body is empty (RFC 9110, 8.6).
    fn has_body(&self) -> bool {
        !self.body.is_empty() || matches!(self.method, Method::POST | Method::PUT | Method::PATCH)
    }

    /// Returns whether a redirect has dropped the body or the query of the `earlier` request. A request with a body may
    /// lose its query.
    pub(super) fn lacks_data_of(&self, earlier: &Self) -> bool {
        if earlier.body.is_empty() {
            // The values may be encoded in another way.
            !earlier.parameter_names().is_subset(&self.parameter_names())
        } else {
            self.body.is_empty()
        }
    }

    fn parameter_names(&self) -> BTreeSet<&str> {
        let query = self
            .url
            .target
            .split_once('?')
            .map_or("", |(_, query)| query);
        let names = query
            .split('&')
            .filter_map(|parameter| parameter.split('=').next());
        names.filter(|name| !name.is_empty()).collect()
    }

    /// Returns the next request if the response is a redirect (RFC 9110, 15.4).
    pub(super) fn follow_redirect(&self, response: &Response) -> Result<Option<Self>, HttpError> {
        if !matches!(response.status, 301 | 302 | 303 | 307 | 308) {
            return Ok(None);
        }
        let Some((_, location)) = response.headers.iter().find(|(name, _)| name == "location")
        else {
            return Ok(None);
        };
        let bad = |why| HttpError::Failed(format!("redirect to an invalid URL: {why}"));
        let mut next = self.clone();
        next.url = self.url.join(location).map_err(bad)?;
        let becomes_get = match response.status {
            303 => self.method != Method::HEAD,
            301 | 302 => self.method == Method::POST,
            _ => false,
        };
        if becomes_get {
            next.method = Method::GET;
            next.body.clear();
            for field in [
                CONTENT_ENCODING,
                CONTENT_LANGUAGE,
                CONTENT_LOCATION,
                CONTENT_TYPE,
            ] {
                next.headers.remove(field);
            }
        }
        if next.url.origin != self.url.origin {
            next.headers.remove(AUTHORIZATION);
            next.headers.remove(COOKIE);
        }
        Ok(Some(next))
    }
}

fn method(name: &str) -> Result<Method, String> {
    match name {
        "GET" => Ok(Method::GET),
        "HEAD" => Ok(Method::HEAD),
        "POST" => Ok(Method::POST),
        "PUT" => Ok(Method::PUT),
        "PATCH" => Ok(Method::PATCH),
        "DELETE" => Ok(Method::DELETE),
        "OPTIONS" => Ok(Method::OPTIONS),
        _ => Err(format!("unsupported method {name:?}")),
    }
}

fn headers(fields: &[(String, String)]) -> Result<HeaderMap, String> {
    if fields.len() > MAX_HEADER_FIELDS {
        return Err(format!("too many header fields: {}", fields.len()));
    }
    let mut headers = HeaderMap::with_capacity(fields.len());
    for (name, value) in fields {
        if name.len() + value.len() > MAX_HEADER_FIELD_BYTES {
            return Err("header field is too long".to_owned());
        }
        // `HeaderName` and `HeaderValue` reject CR, LF, NUL and everything else that RFC 9110, 5.5
        // forbids.
        let name = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| format!("invalid header field name {name:?}"))?;
        if CONNECTION_HEADERS.contains(&name.as_str()) {
            return Err(format!("header field {name} must not be set"));
        }
        let value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| format!("header field {name} contains a control character"))?;
        headers.append(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prepare(request: &Request) -> Result<PreparedRequest, HttpError> {
        PreparedRequest::new(request, MAX_BODY_BYTES)
    }

    fn request() -> Request {
        Request {
            method: "POST".to_owned(),
            url: "https://a.example/x".to_owned(),
            headers: [
                ("Authorization", "Bearer 1"),
                ("cookie", "a=b"),
                ("content-type", "text/plain"),
                ("x-mine", "1"),
            ]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .to_vec(),
            body: b"body".to_vec(),
        }
    }

    fn redirect(status: u16, location: &str) -> Response {
        Response {
            status,
            headers: vec![("location".to_owned(), location.to_owned())],
            body: Vec::new(),
        }
    }

    fn next(status: u16, location: &str) -> PreparedRequest {
        let exchange = prepare(&request()).unwrap();
        exchange
            .follow_redirect(&redirect(status, location))
            .unwrap()
            .unwrap()
    }

    fn names(exchange: &PreparedRequest) -> Vec<&str> {
        let mut names: Vec<_> = exchange.headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn header_fields_cannot_contain_line_breaks() {
        for (name, value) in [
            ("x", "a\r\nHost: evil"),
            ("x", "a\nb"),
            ("x", "a\rb"),
            ("x", "a\0b"),
            ("x\r\ny", "a"),
            ("x y", "a"),
            ("x:", "a"),
            ("", "a"),
            ("x\u{e4}", "a"),
        ] {
            let headers = vec![(name.to_owned(), value.to_owned())];
            let sent = prepare(&Request {
                headers,
                ..request()
            });
            assert!(
                matches!(sent, Err(HttpError::Failed(_))),
                "{name:?} {value:?}"
            );
        }
    }

    #[test]
    fn connection_header_fields_cannot_be_set() {
        for name in [
            "Host",
            "Content-Length",
            "Transfer-Encoding",
            "CONNECTION",
            "te",
            "Upgrade",
            "Expect",
        ] {
            let headers = vec![(name.to_owned(), "1".to_owned())];
            let sent = prepare(&Request {
                headers,
                ..request()
            });
            assert!(matches!(sent, Err(HttpError::Failed(_))), "{name}");
        }
    }

    #[test]
    fn request_limits_are_enforced() {
        let field = |bytes: usize| ("x".to_owned(), "v".repeat(bytes));
        let table = [
            (
                Request {
                    headers: vec![field(1); 65],
                    ..request()
                },
                false,
            ),
            (
                Request {
                    headers: vec![field(1); 64],
                    ..request()
                },
                true,
            ),
            (
                Request {
                    headers: vec![field(8 << 10)],
                    ..request()
                },
                false,
            ),
            (
                Request {
                    body: vec![0; (1 << 20) + 1],
                    ..request()
                },
                false,
            ),
            (
                Request {
                    body: vec![0; 1 << 20],
                    ..request()
                },
                true,
            ),
            (
                Request {
                    method: "GET".to_owned(),
                    ..request()
                },
                false,
            ),
            (
                Request {
                    method: "post".to_owned(),
                    ..request()
                },
                false,
            ),
            (
                Request {
                    method: "CONNECT".to_owned(),
                    ..request()
                },
                false,
            ),
            (
                Request {
                    url: "/x".to_owned(),
                    ..request()
                },
                false,
            ),
        ];
        for (index, (request, fit)) in table.iter().enumerate() {
            assert_eq!(prepare(request).is_ok(), *fit, "{index}");
        }
    }

    #[test]
    fn credentials_are_not_sent_to_other_origins() {
        assert!(names(&next(307, "/y")).contains(&"authorization"));
        for location in [
            "https://b.example/",
            "http://a.example/",
            "https://a.example:8443/",
        ] {
            assert_eq!(
                names(&next(307, location)),
                ["content-type", "x-mine"],
                "{location}"
            );
        }
    }

    #[test]
    fn redirects_change_post_to_get_as_in_rfc_9110() {
        for (status, method, body) in [
            (301, Method::GET, ""),
            (302, Method::GET, ""),
            (303, Method::GET, ""),
            (307, Method::POST, "body"),
            (308, Method::POST, "body"),
        ] {
            let next = next(status, "/y");
            assert_eq!(next.method, method, "{status}");
            assert_eq!(next.body, body.as_bytes(), "{status}");
            assert_eq!(names(&next).contains(&"content-type"), !body.is_empty());
        }
    }

    #[test]
    fn redirects_need_a_status_and_a_location() {
        let exchange = prepare(&request()).unwrap();
        for status in [200, 201, 300, 304, 305, 404] {
            assert!(
                exchange
                    .follow_redirect(&redirect(status, "/y"))
                    .unwrap()
                    .is_none()
            );
        }
        let nowhere = Response {
            headers: Vec::new(),
            ..redirect(302, "")
        };
        assert!(exchange.follow_redirect(&nowhere).unwrap().is_none());
        assert!(
            exchange
                .follow_redirect(&redirect(302, "ftp://a/"))
                .is_err()
        );
    }
}
