//! Reads CSV and JSON files of users, as people, spreadsheets and other brokers write them.
//!
//! `dunlin users import` and the admin API share this reader, so they accept the same files and report the same lines.
//! It opens no files and sends no requests. Start reading at [`Sheet`].

pub mod csv;
pub mod dates;
mod error;
mod problems;
mod records;
mod sheet;

pub use error::Error;
pub use problems::Problems;
pub use records::to_records;
pub use sheet::{Algorithm, Remedies, Row, Secret, Sheet};
