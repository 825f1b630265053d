//! TCP connections whose waits end at a deadline or on cancellation.

pub(crate) mod cancellation;
pub(crate) mod lookup;
pub(crate) mod socket;
pub(crate) mod stream;
pub(crate) mod tunnel;

pub use lookup::{Lookup, NameResolver};
pub use socket::{Socket, if_ready};
pub use tunnel::connect_tunnel;
