//! Encoding of the MQTT data types (MQTT 5, 1.5).

mod reader;
mod sink;
mod var_int;

pub(crate) use reader::{Reader, check_text};
pub(crate) use sink::{EncodedLengthCounter, Sink};
pub(crate) use var_int::{VarInt, var_int_len};
