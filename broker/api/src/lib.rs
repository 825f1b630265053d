//! Requests and responses of the admin API.
