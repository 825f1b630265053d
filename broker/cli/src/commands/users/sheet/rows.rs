//! The limit for the rows of a file in any format.

use dunlin_catalog::edit::MAX_USERS_PER_IMPORT;

use crate::error::{Error, format_err};

pub fn too_many_rows() -> Error {
    format_err!(
        "the file has more rows than the limit of {MAX_USERS_PER_IMPORT} managed users; use access.password_file"
    )
}
