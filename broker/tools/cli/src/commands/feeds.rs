//! Commands for the queues and streams of a running broker.

mod common;
mod declare;
mod queues;
mod streams;
mod sub;

pub use queues::queues;
pub use streams::streams;
pub use sub::sub;
