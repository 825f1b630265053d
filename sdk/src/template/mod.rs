//! Templates that build topics, keys, URLs, headers and JSON from a message.
//!
//! `reference/templates.md` in Dunlin's manual describes the language.
//!
//! ```
//! use dunlin_sdk::{
//!     connector::Message,
//!     template::{Escape, Input, Template},
//! };
//!
//! let template = Template::parse(r#"{"room": "{topic.2}", "value": {payload.celsius}}"#)?;
//! let message = Message::new("sensors/\"hall\"", r#"{"celsius": 21.50}"#);
//! let mut json = Vec::new();
//! template.render(&Input::new(&message), Escape::Json, &mut json)?;
//! assert_eq!(json, br#"{"room": "\"hall\"", "value": 21.50}"#);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Create one [`Input`] for each message and use it for all templates, so that a JSON payload is
//! validated, or a Sparkplug payload decoded, only once. [`Input::for_item`] shows how to split an
//! array.

mod arithmetic;
mod check;
mod error;
mod escape;
mod evaluate;
mod format;
mod input;
mod parse;
mod path;
mod render;
mod scope;
mod syntax;
mod value;

pub use error::{ParseError, Reason, RenderError};
pub use escape::Escape;
pub use input::{Fields, Input, Properties};
pub use render::{Segment, Template, split};
pub use scope::Scope;
pub use value::{Elements, Item, Members, Value};
