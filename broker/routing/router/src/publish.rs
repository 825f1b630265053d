//! Publishing: the plan for each message, and its execution.

pub mod burst;
pub mod commit_pace;
pub mod delay;
pub mod delivery_options;
pub mod dispatch;
pub mod execution;
pub mod fan_out;
mod keyless;
pub mod member_choice;
pub mod plan;
pub mod readers;
pub mod reassignment;
pub mod routing_plan;
pub mod shared;
pub mod slices;
