//! WebAssembly bindings of a plugin, only compiled for WebAssembly targets.
//!
//! `sdk/regenerate` generates `bindings.rs` and the `*.component-type` files from `sdk/wit`. The
//! bindings cover a single world with all interfaces, so that the plugin worlds share their types.
//! The component type determines which interfaces a component exports.

// The canonical ABI uses raw pointers.
#![allow(unsafe_code, missing_docs)]

#[rustfmt::skip]
pub mod bindings;
mod bridge;
mod connector;
mod convert;
mod exports;
pub(crate) mod imports;
pub(crate) mod memory;

pub use bridge::Bridge;
pub use connector::Connector;
pub use exports::{Acl, Auth, Filter, Holder};

/// Component type of the world `acl-plugin`, read by the linker.
pub const ACL_PLUGIN: &[u8; include_bytes!("acl-plugin.component-type").len()] =
    include_bytes!("acl-plugin.component-type");

/// Component type of the world `auth-plugin`, read by the linker.
pub const AUTH_PLUGIN: &[u8; include_bytes!("auth-plugin.component-type").len()] =
    include_bytes!("auth-plugin.component-type");

/// Component type of the world `bridge-plugin`, read by the linker.
pub const BRIDGE_PLUGIN: &[u8; include_bytes!("bridge-plugin.component-type").len()] =
    include_bytes!("bridge-plugin.component-type");

/// Component type of the world `connector-plugin`, read by the linker.
pub const CONNECTOR_PLUGIN: &[u8; include_bytes!("connector-plugin.component-type").len()] =
    include_bytes!("connector-plugin.component-type");

/// Component type of the world `filter-plugin`, read by the linker.
pub const FILTER_PLUGIN: &[u8; include_bytes!("filter-plugin.component-type").len()] =
    include_bytes!("filter-plugin.component-type");

/// Component type of the world `filter-bridge-plugin`, read by the linker.
pub const FILTER_BRIDGE_PLUGIN: &[u8; include_bytes!("filter-bridge-plugin.component-type").len()] =
    include_bytes!("filter-bridge-plugin.component-type");
