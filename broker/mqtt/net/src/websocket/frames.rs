//! Decodes WebSocket frames (RFC 6455, 5) without I/O.
//!
//! MQTT packets may be split across frames in any way [MQTT-6.0.0-4], so frames are not collected. Payload is unmasked
//! in the buffer into which it was read, and passed on immediately. Frames can therefore have any length. A decoder
//! only allocates memory for the payload of control frames, which is at most 125 bytes each.

use std::io::Cursor;

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

/// Maximum length of a client's frame header: two bytes, up to eight length bytes and a mask of four bytes (RFC 6455,
/// 5.2).
const MAX_HEADER_BYTES: usize = 14;
/// Maximum length of the payload of a WebSocket control frame (RFC 6455, 5.5).
const MAX_CONTROL_BYTES: u64 = 125;

/// Role of the local endpoint. WebSocket clients mask their frames, servers don't (RFC 6455, 5.1).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Server,
    Client,
}

/// Decoder for the WebSocket frames of a connection.
///
/// ```text
///            header complete                   payload complete
///  (header) ----------------> Frame { remaining } ----------------> (header)
///      |                                                 |
///      | protocol violation                              | close frame
///      v                                                 v
///  CloseCause::Violation                        CloseCause::Close      decoding stops
/// ```
pub(crate) struct Decoder {
    role: Role,
    /// Start of an incomplete frame header.
    header: [u8; MAX_HEADER_BYTES],
    header_length: u8,
    /// The frame whose payload is being received.
    frame: Option<Frame>,
    /// Whether a binary message has started and its last frame is still missing.
    in_message: bool,
    /// Received payload of an incomplete control frame.
    control: Vec<u8>,
    /// Payload of the last unanswered ping. Earlier pings need no answer (RFC 6455, 5.5.3).
    pub(crate) ping: Option<Vec<u8>>,
    /// Reason why no more frames are decoded. `None` until a close frame or a protocol violation is received.
    pub(crate) end: Option<CloseCause>,
}

struct Frame {
    kind: FrameKind,
    remaining: u64,
    /// The mask of the frame, rotated so that its first byte applies to the next payload byte.
    mask: [u8; 4],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FrameKind {
    Data,
    Close,
    Ping,
    Pong,
}

/// Reason why the decoder of a WebSocket connection has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseCause {
    /// The peer has sent a close frame, which has to be answered with the same code.
    Close(Option<CloseCode>),
    /// The peer has violated the WebSocket protocol. The connection has to be closed with this code. The text describes
    /// the violation.
    Violation(CloseCode, &'static str),
}

type Result<T> = std::result::Result<T, CloseCause>;

const fn protocol_error(what: &'static str) -> CloseCause {
    CloseCause::Violation(CloseCode::Protocol, what)
}

impl Decoder {
    pub(crate) fn new(role: Role) -> Self {
        Self {
            role,
            header: [0; MAX_HEADER_BYTES],
            header_length: 0,
            frame: None,
            in_message: false,
            control: Vec::new(),
            ping: None,
            end: None,
        }
    }

    /// Decodes received bytes in place. Returns the length of the payload, which is moved to the start of `bytes`; the
    /// rest of `bytes` is undefined. The caller then has to check `ping` and `end`. The payload is valid even if `end`
    /// is set.
    pub(crate) fn decode(&mut self, bytes: &mut [u8]) -> usize {
        let mut read = 0;
        let mut decoded = 0;
        while read < bytes.len() && self.end.is_none() {
            let rest = &mut bytes[read..];
            let step = match &mut self.frame {
                None => self.take_header(rest),
                Some(frame) => {
                    let payload = frame.unmask(rest);
                    if frame.kind == FrameKind::Data {
                        bytes.copy_within(read..read + payload, decoded);
                        decoded += payload;
                    } else {
                        self.control.extend_from_slice(&rest[..payload]);
                    }
                    Ok(payload)
                }
            };
            match step.and_then(|taken| self.finish_frame().map(|()| taken)) {
                Ok(taken) => read += taken,
                Err(end) => self.end = Some(end),
            }
        }
        decoded
    }

    /// Reads a part of a frame header. Once the header is complete, decoding continues with the payload of the frame.
    fn take_header(&mut self, bytes: &[u8]) -> Result<usize> {
        let mut taken = 0;
        loop {
            let header_bytes = usize::from(self.header_length);
            let missing = header_length(&self.header[..header_bytes]) - header_bytes;
            if missing == 0 {
                break;
            }
            let more = missing.min(bytes.len() - taken);
            if more == 0 {
                return Ok(taken);
            }
            self.header[header_bytes..header_bytes + more]
                .copy_from_slice(&bytes[taken..taken + more]);
            self.header_length += more as u8; // at most 14
            taken += more;
        }
        let header = &self.header[..usize::from(self.header_length)];
        self.header_length = 0;
        let (header, length) = match FrameHeader::parse(&mut Cursor::new(header)) {
            Ok(Some(parsed)) => parsed,
            Ok(None) | Err(_) => return Err(protocol_error("unknown frame type")),
        };
        self.frame = Some(self.start_frame(&header, length)?);
        Ok(taken)
    }

    fn start_frame(&mut self, header: &FrameHeader, length: u64) -> Result<Frame> {
        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(protocol_error("a reserved bit is set without an extension"));
        }
        let mask = match (self.role, header.mask) {
            (Role::Server, Some(mask)) => mask,
            (Role::Client, None) => [0; 4],
            (Role::Server, None) => {
                return Err(protocol_error("a frame from a client is not masked"));
            }
            (Role::Client, Some(_)) => {
                return Err(protocol_error("a frame from a server is masked"));
            }
        };
        let kind = match header.opcode {
            OpCode::Data(data) => {
                self.start_data(data, header.is_final)?;
                FrameKind::Data
            }
            _ if !header.is_final => return Err(protocol_error("a control frame is fragmented")),
            _ if length > MAX_CONTROL_BYTES => {
                return Err(protocol_error("a control frame is longer than 125 bytes"));
            }
            OpCode::Control(Control::Close) => FrameKind::Close,
            OpCode::Control(Control::Ping) => FrameKind::Ping,
            OpCode::Control(_) => FrameKind::Pong,
        };
        Ok(Frame {
            kind,
            remaining: length,
            mask,
        })
    }

    fn start_data(&mut self, data: Data, is_final: bool) -> Result<()> {
        match (data, self.in_message) {
            (Data::Text, _) => {
                let what =
                    "MQTT requires binary frames, but a text frame was received [MQTT-6.0.0-1]";
                return Err(CloseCause::Violation(CloseCode::Unsupported, what));
            }
            (Data::Continue, false) => {
                return Err(protocol_error("a continuation frame without a message"));
            }
            (Data::Continue, true) | (Data::Binary, false) => {}
            _ => {
                return Err(protocol_error(
                    "a message starts before the previous one has ended",
                ));
            }
        }
        self.in_message = !is_final;
        Ok(())
    }

    fn finish_frame(&mut self) -> Result<()> {
        let Some(frame) = self.frame.take_if(|frame| frame.remaining == 0) else {
            return Ok(());
        };
        let payload = std::mem::take(&mut self.control);
        match frame.kind {
            FrameKind::Data | FrameKind::Pong => Ok(()),
            FrameKind::Ping => {
                self.ping = Some(payload);
                Ok(())
            }
            FrameKind::Close => Err(parse_close(&payload)),
        }
    }
}

impl Frame {
    /// Unmasks the payload at the start of `bytes`. Returns its length.
    fn unmask(&mut self, bytes: &mut [u8]) -> usize {
        let length =
            usize::try_from(self.remaining).map_or(bytes.len(), |all| all.min(bytes.len()));
        apply_mask(&mut bytes[..length], self.mask);
        self.mask.rotate_left(length % 4);
        self.remaining -= length as u64;
        length
    }
}

/// Masks or unmasks the payload of a WebSocket frame. Processes eight bytes at a time, because all received data has to
/// be unmasked.
pub(crate) fn apply_mask(bytes: &mut [u8], mask: [u8; 4]) {
    let [a, b, c, d] = mask;
    let wide = u64::from_ne_bytes([a, b, c, d, a, b, c, d]);
    let (chunks, rest) = bytes.as_chunks_mut::<8>();
    for chunk in chunks {
        *chunk = (u64::from_ne_bytes(*chunk) ^ wide).to_ne_bytes();
    }
    for (byte, mask) in rest.iter_mut().zip(mask.into_iter().cycle()) {
        *byte ^= mask;
    }
}

/// Returns the length of the frame header that begins with `start`, or its minimum length if `start` is too short to
/// tell (RFC 6455, 5.2).
fn header_length(start: &[u8]) -> usize {
    let Some(second) = start.get(1) else { return 2 };
    let extended = match second & 0x7F {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    2 + extended + if second & 0x80 == 0 { 0 } else { 4 }
}

/// Evaluates the payload of a close frame (RFC 6455, 5.5.1 and 7.4).
fn parse_close(payload: &[u8]) -> CloseCause {
    match payload {
        [] => CloseCause::Close(None),
        [_] => protocol_error("a close frame with a single byte"),
        [high, low, reason @ ..] => {
            let code = CloseCode::from(u16::from_be_bytes([*high, *low]));
            if !code.is_allowed() {
                return protocol_error("an invalid close code");
            }
            match std::str::from_utf8(reason) {
                Ok(_) => CloseCause::Close(Some(code)),
                Err(_) => {
                    CloseCause::Violation(CloseCode::Invalid, "a close reason that is not UTF-8")
                }
            }
        }
    }
}

/// Encodes the header of an unfragmented WebSocket frame. Clients must pass a mask.
pub(crate) fn encode_header(
    opcode: OpCode,
    mask: Option<[u8; 4]>,
    length: usize,
    out: &mut Vec<u8>,
) {
    let header = FrameHeader {
        is_final: true,
        opcode,
        mask,
        ..FrameHeader::default()
    };
    header
        .format(length as u64, out)
        .expect("writing to a Vec cannot fail");
}
