//! Properties of MQTT 5 packets (MQTT 5, 2.2.2).

mod builder;
mod forwarding;
mod list;
mod property;
mod raw;

pub use builder::PropertiesBuf;
pub use forwarding::PublishSummary;
pub use list::Properties;
pub use property::Property;
pub use raw::PropertyContext;
pub(crate) use raw::id;
