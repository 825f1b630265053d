//! Servers of a test case, which a plugin reaches instead of the network.

use std::collections::VecDeque;

use dunlin_plugin_services::{HttpError, Request, Response, TcpError};
use dunlin_sdk::cases::server::RecordedServer;

use crate::fault::shorten;

/// Maximum amount of data that a connector may send in a test case.
const MAX_SENT_BYTES: usize = 64 << 20;

/// Recorded replies, and the data that the connector has sent.
#[derive(Default)]
pub(crate) struct RecordedNetwork {
    /// Recorded servers that the plugin hasn't connected to yet, one for each further connection.
    servers: VecDeque<RecordedServer>,
    /// Servers that the connector has connected to, with the bytes that it has sent to them. The
    /// index is the handle of the connection.
    pub(crate) connected: Vec<(RecordedServer, Vec<u8>)>,
    responses: VecDeque<Response>,
    pub(crate) requests: Vec<Request>,
    sent_bytes: usize,
}

impl RecordedNetwork {
    pub(crate) fn new(servers: VecDeque<RecordedServer>, responses: Vec<Response>) -> Self {
        RecordedNetwork {
            servers,
            responses: responses.into(),
            ..Self::default()
        }
    }

    pub(super) fn send_http(&mut self, request: &Request) -> Result<Response, HttpError> {
        /// Memory that a request or a header field takes in addition to its text.
        const OVERHEAD: usize = 128;
        let fields = request.headers.iter();
        let head: usize = fields
            .map(|(name, value)| OVERHEAD + name.len() + value.len())
            .sum();
        let bytes = OVERHEAD + request.method.len() + request.url.len() + head + request.body.len();
        self.count_sent(bytes).map_err(HttpError::Failed)?;
        self.requests.push(request.clone());
        let response = self.responses.pop_front();
        response.ok_or_else(|| HttpError::Failed("the test case has no more HTTP responses".into()))
    }

    pub(super) fn connect(&mut self, host: &str, port: u16) -> Result<u32, TcpError> {
        let Some(server) = self.servers.pop_front() else {
            let mut error = format!("no recorded connection for {host}:{port}");
            shorten(&mut error, 1_000);
            return Err(TcpError::Failed(error));
        };
        self.connected.push((server, Vec::new()));
        // The handle is the index of the connection. It fits into `u32`, because each connection
        // uses up one of the mock servers in the test case file, whose size is limited.
        Ok(self.connected.len() as u32 - 1)
    }

    pub(super) fn write(&mut self, handle: u32, bytes: &[u8]) -> Result<(), TcpError> {
        self.count_sent(bytes.len()).map_err(TcpError::Failed)?;
        let (server, sent) = self.connected.get_mut(handle as usize).ok_or_else(closed)?;
        if !server.accept_write() {
            return Err(closed());
        }
        sent.extend(bytes);
        Ok(())
    }

    pub(super) fn read(&mut self, handle: u32, max_bytes: usize) -> Result<Vec<u8>, TcpError> {
        let (server, _) = self.connected.get_mut(handle as usize).ok_or_else(closed)?;
        server.read(max_bytes).ok_or(TcpError::TimedOut)
    }

    fn count_sent(&mut self, bytes: usize) -> Result<(), String> {
        self.sent_bytes = self.sent_bytes.saturating_add(bytes);
        if self.sent_bytes > MAX_SENT_BYTES {
            return Err(format!(
                "a test case may send at most {} MiB",
                MAX_SENT_BYTES >> 20
            ));
        }
        Ok(())
    }
}

fn closed() -> TcpError {
    TcpError::Failed("the server has closed the connection".into())
}
