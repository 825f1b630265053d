//! Declared queues and streams on one node, as their publishers and consumers see them.

mod access;
mod consumer;
mod emqx;
mod memory;
mod node_red;
mod partitions;
mod prefetch;
mod presence;
mod queues;
mod retries;
mod streams;
