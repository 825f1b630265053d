//! Routes for users and access rules: managed ones, which operators can change, and those of the configured files.

pub mod change;
pub mod deletion;
pub mod export;
pub mod file;
mod listing;
pub mod passwords;
mod profiles;
pub mod rules;
pub mod status;
mod tenant_checks;
mod token_checks;
pub mod transfer;
mod user_limits;
pub mod users;
