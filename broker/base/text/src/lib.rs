//! Decodes the text files of users. Escapes and formats text for logs, terminals, URLs, metrics and the API.

pub mod decode;
pub mod display;
pub mod durations;
pub mod percent;
pub mod printable;
pub mod prometheus;
pub mod timestamps;
