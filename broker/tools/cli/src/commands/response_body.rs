//! Body of an HTTP response. Only its chunks show whether a response of unknown length is complete.

use std::io::{self, BufRead, ErrorKind, Read};

/// Maximum length of the line that begins a chunk.
const MAX_LINE_BYTES: u64 = 1024;

/// Body whose reads fail with [`ErrorKind::UnexpectedEof`] if the connection ends before the last chunk.
pub struct ResponseBody<R> {
    pub input: R,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The body has no chunks, and ends with the connection.
    Plain,
    /// Number of unread bytes in the current chunk.
    Chunk(u64),
    Complete,
}

impl<R: BufRead> ResponseBody<R> {
    /// Reads the headers that follow the status line.
    pub fn after_headers(mut input: R) -> io::Result<Self> {
        let mut state = State::Plain;
        for line in input.by_ref().lines() {
            let line = line?.to_ascii_lowercase();
            match line.split_once(':') {
                Some(("transfer-encoding", value)) if value.trim() == "chunked" => {
                    state = State::Chunk(0)
                }
                Some(_) => {}
                None => break,
            }
        }
        Ok(ResponseBody { input, state })
    }

    fn begin_chunk(&mut self) -> io::Result<State> {
        let mut line = self.line()?;
        // A line break follows the data of the previous chunk.
        if line == "\r\n" {
            line = self.line()?;
        }
        let digits = line.split([';', '\r']).next().unwrap_or_default();
        match u64::from_str_radix(digits, 16) {
            Ok(0) => Ok(State::Complete),
            Ok(bytes) => Ok(State::Chunk(bytes)),
            Err(_) => Err(io::Error::other("the response has an invalid chunk")),
        }
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.input
            .by_ref()
            .take(MAX_LINE_BYTES)
            .read_line(&mut line)?;
        if line.ends_with('\n') {
            Ok(line)
        } else {
            Err(truncated_body_error())
        }
    }
}

impl<R: BufRead> Read for ResponseBody<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.state == State::Chunk(0) {
            self.state = self.begin_chunk()?;
        }
        match self.state {
            State::Plain => self.input.read(buffer),
            State::Complete => Ok(0),
            State::Chunk(unread) => {
                let read = self.input.by_ref().take(unread).read(buffer)?;
                if read == 0 && !buffer.is_empty() {
                    return Err(truncated_body_error());
                }
                self.state = State::Chunk(unread - read as u64);
                Ok(read)
            }
        }
    }
}

fn truncated_body_error() -> io::Error {
    io::Error::new(
        ErrorKind::UnexpectedEof,
        "the broker has closed the connection",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_without_its_last_chunk_is_an_error() {
        let read = |chunks: &str| {
            let response = format!("Transfer-Encoding: chunked\r\n\r\n{chunks}");
            io::read_to_string(ResponseBody::after_headers(response.as_bytes())?)
        };
        let chunks = "2\r\na\n\r\nA;name\r\n123456789\n\r\n0\r\n";
        assert_eq!(read(chunks).unwrap(), "a\n123456789\n");
        for length in 0..chunks.len() {
            let error = read(&chunks[..length]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::UnexpectedEof, "{length}");
        }
    }
}
