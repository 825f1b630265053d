//! Management API below `/api/v1`: JSON over HTTP.

pub mod dispatch;
mod openapi;
pub mod table;
