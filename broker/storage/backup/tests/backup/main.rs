//! Tests of backup files, of the merge of stores, and of the replacement of a data directory.

mod corpus;
mod file;
mod merge;
mod staging;
mod stores;
