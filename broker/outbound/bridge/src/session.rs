//! Messages that a session on a broker keeps until their destination has accepted them.

pub(crate) mod acknowledgements;
mod dead_letter_store;
pub(crate) mod dead_letters;
pub(crate) mod intake;
pub(crate) mod local;
mod mapper_failures;
pub(crate) mod pending;
pub(crate) mod policy;
mod qos_0;
pub(crate) mod retained;
mod skip_log;
pub(crate) mod skipped;
