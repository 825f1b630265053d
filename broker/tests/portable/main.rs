//! What must work on Linux, macOS and Windows. Each test uses a feature that depends on the system, and no other program.

mod first_steps;
mod integrations;
#[cfg(windows)]
mod service;
mod storage;
mod support;
