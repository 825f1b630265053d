//! The client and its pool of connections.

use std::sync::Arc;
use std::time::Instant;

use http::{Request, Response};
use ureq::config::AutoHeaderValue;
use ureq::{Agent, AsSendBody};

use crate::authorization;
use crate::body::Body;
use crate::error::Error;
use crate::settings::ClientSettings;
use crate::transport::Dialer;

/// Maximum size of a response's status line and header. Also the size of the read buffer.
const MAX_HEAD_BYTES: usize = 64 << 10;

/// HTTP client. Clones share the pool of idle connections.
#[derive(Clone, Debug)]
pub struct Client(Agent);

impl Client {
    /// Creates a client without connecting.
    pub fn new(settings: ClientSettings) -> Self {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            // The default is a proxy from environment variables.
            .proxy(None)
            .max_redirects(0)
            .max_redirects_will_error(false)
            .max_response_header_size(MAX_HEAD_BYTES)
            .input_buffer_size(MAX_HEAD_BYTES)
            .output_buffer_size(settings.write_buffer_bytes)
            .max_idle_connections(settings.max_idle_connections)
            .max_idle_connections_per_host(settings.max_idle_per_origin)
            .max_idle_age(settings.max_idle_age);
        let config = if settings.adds_default_headers {
            config.user_agent(concat!("dunlin/", env!("CARGO_PKG_VERSION")))
        } else {
            config
                .user_agent(AutoHeaderValue::None)
                .accept(AutoHeaderValue::None)
        };
        let dialer = Dialer(Arc::new(settings));
        Self(Agent::with_parts(config.build(), dialer.clone(), dialer))
    }

    /// Sends a request for an absolute URL, and blocks the thread until the header of the response has arrived. Neither
    /// repeats the request nor follows a redirect.
    ///
    /// A request with a body gets the header field `Content-Length`, even if the body is empty. The deadline covers name
    /// resolution, the connection, TLS and reading the response's body.
    ///
    /// # Errors
    /// There is no response.
    pub fn send(
        &self,
        mut request: Request<Option<&[u8]>>,
        deadline: Option<Instant>,
    ) -> Result<Response<Body>, Error> {
        authorization::hide(request.headers_mut());
        match request.into_parts() {
            (head, Some(body)) => self.run(Request::from_parts(head, body), deadline),
            (head, None) => self.run(Request::from_parts(head, ()), deadline),
        }
    }

    fn run(
        &self,
        request: Request<impl AsSendBody>,
        deadline: Option<Instant>,
    ) -> Result<Response<Body>, Error> {
        let remaining = deadline.map(|time| time.saturating_duration_since(Instant::now()));
        if remaining.is_some_and(|time| time.is_zero()) {
            return Err(Error::TimedOutBeforeSending);
        }
        let request = self.0.configure_request(request);
        let response = self.0.run(request.timeout_global(remaining).build());
        Ok(response.map_err(Error::from_ureq)?.map(Body::new))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, ErrorKind, Read};
    use std::net::SocketAddr;
    use std::sync::mpsc;
    use std::time::Duration;

    use dunlin_testkit::http::{HttpServer, ServerAction, response};

    use super::*;
    use crate::Watchdog;
    use crate::tcp::lookup::NameResolver;

    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

    fn get(settings: ClientSettings, server: &HttpServer) -> Result<Body, Error> {
        let request = Request::get(format!("http://{}/", server.address));
        let request = request.body(Some(&[][..])).unwrap();
        let deadline = Instant::now() + Duration::from_secs(20);
        let response = Client::new(settings).send(request, Some(deadline))?;
        Ok(response.into_body())
    }

    #[test]
    fn proxies_from_the_environment_are_ignored() {
        let client = Client::new(ClientSettings::default());
        assert!(client.0.config().proxy().is_none());
    }

    #[test]
    fn a_timeout_tells_whether_the_request_was_sent() {
        let send = |settings, url: &str, timeout| {
            let request = Request::get(url).body(None).unwrap();
            let deadline = Instant::now() + Duration::from_millis(timeout);
            Client::new(settings).send(request, Some(deadline)).err()
        };
        // The lookup lasts until the end of the test.
        let (_end, ended) = mpsc::channel::<()>();
        let ended = std::sync::Mutex::new(ended);
        let names = NameResolver::new(Arc::new(move |_| {
            let _ = ended.lock().unwrap().recv();
            Ok(Vec::new())
        }));
        let settings = ClientSettings {
            names,
            ..ClientSettings::default()
        };
        let error = send(settings, "http://server.invalid/", 20);
        assert!(matches!(error, Some(Error::TimedOutBeforeSending)));

        let server = HttpServer::start(|_| ServerAction::Stall(Vec::new()));
        let url = format!("http://{}/", server.address);
        let error = send(ClientSettings::default(), &url, 1000);
        assert!(matches!(error, Some(Error::TimedOut)), "{error:?}");
    }

    #[test]
    fn default_headers_can_be_left_out() {
        let (sender, requests) = mpsc::channel();
        let server = HttpServer::start(move |request| {
            sender.send(request).unwrap();
            ServerAction::Send(response("200 OK", "", ""))
        });
        for adds_default_headers in [true, false] {
            let settings = ClientSettings {
                adds_default_headers,
                ..ClientSettings::default()
            };
            get(settings, &server).unwrap();
            let request = requests.recv().unwrap();
            assert_eq!(request.has_field("user-agent"), adds_default_headers);
            assert_eq!(request.has_field("accept"), adds_default_headers);
            assert_eq!(request.field("content-length"), Some("0"));
        }
    }

    #[test]
    fn credentials_need_not_be_ascii() {
        const BODY: &[u8] = b"authorizatio~: stays";
        let (sender, requests) = mpsc::channel();
        let server = HttpServer::start(move |request| {
            sender.send(request).unwrap();
            ServerAction::Send(response("200 OK", "", ""))
        });
        let client = Client::new(ClientSettings::default());
        // The second request reuses the connection.
        for _ in 0..2 {
            let request = Request::post(format!("http://{}/", server.address));
            let request = request.header("authorization", "Bearer gr\u{fc}n".as_bytes());
            client
                .send(request.body(Some(BODY)).unwrap(), None)
                .unwrap();
            let request = requests.recv().unwrap();
            assert_eq!(request.field("authorization"), Some("Bearer gr\u{fc}n"));
            assert_eq!(request.body, BODY);
        }
    }

    #[test]
    fn credentials_keep_their_name_in_a_header_that_exceeds_the_write_buffer() {
        const BODY: &[u8] = b"authorizatio~: stays";
        let (sender, requests) = mpsc::channel();
        let server = HttpServer::start(move |request| {
            sender.send(request).unwrap();
            ServerAction::Send(response("200 OK", "", ""))
        });
        let client = Client::new(ClientSettings {
            write_buffer_bytes: 256,
            ..ClientSettings::default()
        });
        // The field fits into the buffer, but not together with the request line.
        let token = "\u{fc}".repeat(100);
        let request = Request::post(format!("http://{}/{}", server.address, "a".repeat(100)));
        let request = request
            .header("authorization", token.as_bytes())
            .body(Some(BODY));
        client.send(request.unwrap(), None).unwrap();
        let request = requests.recv().unwrap();
        assert_eq!(request.field("authorization"), Some(&*token));
        assert_eq!(request.body, BODY);
    }

    #[test]
    fn a_body_without_its_last_chunk_is_an_error() {
        let read = |chunks: &str| {
            let response = format!("{CHUNKED}{chunks}");
            let server = HttpServer::start(move |_| ServerAction::Cut(response.clone().into()));
            io::read_to_string(get(ClientSettings::default(), &server)?)
        };
        let chunks = "2\r\na\n\r\nA;name\r\n123456789\n\r\n0\r\n";
        assert_eq!(read(chunks).unwrap(), "a\n123456789\n");
        for length in 0..chunks.len() {
            let error = read(&chunks[..length]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::UnexpectedEof, "{length}");
        }
    }

    #[test]
    fn a_body_without_end_is_streamed_until_the_watchdog_ends_it() {
        struct Impatient;
        impl Watchdog for Impatient {
            fn interval(&self) -> Duration {
                Duration::from_millis(10)
            }

            fn on_connected(&self, _: SocketAddr) -> io::Result<()> {
                Ok(())
            }

            fn on_silence(&self, _: SocketAddr, silence: Duration) -> io::Result<()> {
                if silence < Duration::from_secs(1) {
                    return Ok(());
                }
                Err(io::Error::other("silent"))
            }
        }
        let server =
            HttpServer::start(|_| ServerAction::Stall(format!("{CHUNKED}2\r\nab\r\n").into()));
        let settings = ClientSettings {
            watchdog: Some(Arc::new(Impatient)),
            ..ClientSettings::default()
        };
        let mut body = get(settings, &server).unwrap();
        let mut bytes = [0; 2];
        body.read_exact(&mut bytes).unwrap();
        assert_eq!(&bytes, b"ab");
        assert_eq!(body.read(&mut bytes).unwrap_err().to_string(), "silent");
    }
}
