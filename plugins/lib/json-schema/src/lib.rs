//! JSON Schema validation with `boon`, corrected where it deviates from the specification.
//!
//! `boon` tests `multipleOf` with binary floats, so that 0.3 is no multiple of 0.1, and accepts email addresses without
//! a local part. It has no custom keywords, so `rewrite.rs` expresses both checks as the custom formats in
//! `formats.rs`. This crate doesn't load external references, and leaves the wording of violations to its users.
#![forbid(unsafe_code)]

use boon::{CompileError, Compiler, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use serde_json::Value;

mod decimal;
mod formats;
mod rewrite;

use formats::{CustomFormats, MAX_DIVISORS};
pub use rewrite::Formats;

/// URL of a schema, against which its references are resolved.
const LOCATION: &str = "plugin:///schema.json";

/// Compiled schema.
pub struct Schema {
    schemas: Schemas,
    root: SchemaIndex,
    custom: CustomFormats,
}

impl Schema {
    /// Compiles a schema.
    ///
    /// # Errors
    /// If it is invalid, refers to another document, or exceeds a limit.
    pub fn compile(mut schema: Value, formats: Formats) -> Result<Self, Error> {
        let divisors = rewrite::replace_keywords_and_collect_divisors(&mut schema, formats);
        let mut compiler = Compiler::new();
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        let custom = CustomFormats::try_register_with_compiler(&mut compiler, divisors)
            .ok_or(Error::TooManyDivisors)?;
        compiler.add_resource(LOCATION, schema)?;
        let mut schemas = Schemas::new();
        let root = compiler.compile(LOCATION, &mut schemas)?;
        Ok(Schema {
            schemas,
            root,
            custom,
        })
    }

    /// Returns the violations of a value, or `None` if it is valid.
    pub fn violations<'s, 'v>(&'s self, value: &'v Value) -> Option<ValidationError<'s, 'v>> {
        self.custom.activate();
        let mut error = self.schemas.validate(value, self.root).err()?;
        self.custom.translate_error_to_original_schema(&mut error);
        Some(error)
    }
}

/// Reason why a schema can't be compiled.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The schema refers to the document with this URL.
    #[error("cannot load {0}; copy other schemas into `$defs`")]
    ExternalReference(String),
    /// The schema has too many different values for `multipleOf`.
    #[error("`multipleOf` has more than {MAX_DIVISORS} different values; divide the schema")]
    TooManyDivisors,
    /// The schema violates the specification.
    #[error("{0:#}")]
    Invalid(Box<CompileError>),
}

impl From<CompileError> for Error {
    fn from(error: CompileError) -> Self {
        match error {
            CompileError::LoadUrlError { url, .. } | CompileError::UnsupportedUrlScheme { url } => {
                Error::ExternalReference(url)
            }
            error => Error::Invalid(Box::new(error)),
        }
    }
}

#[cfg(test)]
mod tests;
