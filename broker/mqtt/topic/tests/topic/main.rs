//! Tests of the indexes of subscriptions and topics.

mod cache;
mod concurrency;
mod oracle;
