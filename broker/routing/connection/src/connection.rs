//! Connection of a client with a session.
//!
//! ```text
//!  turn ──▶ input ──▶ Publisher ──▶ router        finish: will, session, log message
//!    │        ╰─────▶ Subscriber, Reauthentication
//!    ╰────▶ Subscriber::deliver ──▶ Output ──▶ Socket
//! ```

pub(crate) mod draining;
pub(crate) mod finish;
mod input;
pub(crate) mod migration;
mod packet_memory;
pub(crate) mod partial_packet;
pub(crate) mod relayed;
pub(crate) mod running;
mod throttle;
mod turn;

use std::rc::Rc;

use crate::Admission;
use crate::client::Client;
use crate::output::Output;
use crate::output::socket::Socket;
use crate::publisher::Publisher;
use crate::reauthentication::Reauthentication;
use crate::subscriber::Subscriber;
use crate::worker::Worker;
use crate::worker::timer::ConnectionTimer;
use draining::Draining;
use partial_packet::PartialPacket;

/// Established connection with a session. Rarely used state is boxed to keep idle connections small.
pub(crate) struct Connection {
    pub worker: Rc<Worker>,
    pub client: Client,
    pub publisher: Publisher,
    pub subscriber: Subscriber,
    pub reauthentication: Reauthentication,
    pub socket: Socket,
    pub partial_packet: PartialPacket,
    pub output: Output,
    pub timer: ConnectionTimer,
    pub draining: Draining,
    /// Number that distinguishes this connection from others of the same session.
    pub number: u64,
    pub admission: Admission,
}
