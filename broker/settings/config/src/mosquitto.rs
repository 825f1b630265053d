//! Compatibility with Mosquitto's files.
//!
//! A mosquitto.conf is translated to the same untyped tree as a TOML file, so that errors from later
//! checks name the line of the directive. This module knows the keys of the configuration, but not
//! their types.
//!
//! ```text
//!  translate      applies each line
//!  directives     all directives of Mosquitto 2.0 and 2.1: each is supported, ignored with a
//!                 warning, or refused with an alternative
//!  translation    settings converted so far
//!  arguments      numbers, booleans and words
//!  lines          splits a mosquitto.conf and the files it includes into directives
//! ```
//!
//! [`database`] and [`dynamic_security`] read Mosquitto's other files, for
//! `dunlin import-mosquitto`. [`stored_state`] finds the database and the sessions of bridges in it.

mod arguments;
pub mod database;
pub mod directives;
pub mod dynamic_security;
pub mod lines;
pub mod stored_state;
mod translate;
mod translation;

use std::path::Path;
use std::sync::Arc;

use crate::schema::raw_config::RawConfig;

pub(crate) use translation::bridge::default_client_id;

/// Whether the text looks like a mosquitto.conf: its first line with content is a directive.
pub(crate) fn is_mosquitto_conf(text: &str) -> bool {
    let lines = lines::parse(&Path::new("").into(), text);
    let is_directive = |line: &lines::Line| {
        directives::find(&line.name).is_some() && !line.argument.starts_with('=')
    };
    lines.first().is_some_and(is_directive)
}

/// Reads a mosquitto.conf with its included files. Errors are returned in the [`RawConfig`].
/// `ports` are the values of the command line option `-p`.
pub fn read(path: &Path, ports: &[u16]) -> RawConfig {
    let contents = lines::read(path);
    let mut raw = translate::translate(path, &contents.lines, ports);
    raw.errors.splice(..0, contents.errors);
    raw.warnings.splice(..0, contents.warnings);
    raw.files = contents.files;
    raw
}

/// Converts the text of a mosquitto.conf. `file` is its path for errors.
pub fn parse(file: &Arc<Path>, text: &str) -> RawConfig {
    translate::translate(file, &lines::parse(file, text), &[])
}
