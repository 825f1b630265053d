//! The limit for the rows of a file in any format.

use dunlin_catalog::edit::MAX_USERS;

use crate::error::{Error, format_err};

pub fn too_many_rows() -> Error {
    format_err!(
        "the file has more rows than the limit of {MAX_USERS} managed users; use a plugin for logins"
    )
}
