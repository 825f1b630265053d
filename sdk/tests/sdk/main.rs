//! Tests of the bindings, the built plugins, the template language and the templates for new plugins.

mod bindings;
mod components;
mod corpus;
mod document;
mod random_json;
mod sparkplug;
mod template;
mod templates;
