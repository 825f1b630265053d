//! Parts of a running broker. Each one connects a crate of the core to the configuration and the operating system.
//!
//! ```text
//!  referenced_files                             validates the files that a configuration refers to
//!  documents                                    checks the files with managed users and bans
//!  rule_preview                                 tries a rule on a message
//!  backup                                       collects the stores of all nodes
//!  scrub                                        finds damaged files, and has them repaired
//!  feeds                                        definitions of queues and streams, and their thread
//!  bans                                         connects the ban table with the catalog
//!  catalog                                      opens the users, rules, queues and settings that operators manage
//!  housekeeping  bridges  listeners
//!  clients  storage  internal_connections  telemetry
//!  wiring                                       converts the configuration into the settings of other crates
//!  plugins  process  logging                    plugins · worker threads, memory and signals · log
//!  topic_history  message_limits                recent values of topics · limits for the API's and plugins' messages
//!  ports                                        traits through which the parts use the cluster
//!  node_identity                                name of this node, and whether it belongs to a cluster
//!  disk_watch                                   detects a stalled disk
//!  births                                       birth certificates of Sparkplug B
//!  local_nodes  local_token                     files through which commands find the brokers of this machine
//!  uploads                                      plugins and other files that managed settings name
//!  version
//! ```
//!
//! Modules use only modules below them or next to them. `dunlin-runtime` starts the parts in the right order,
//! `dunlin-admin` shows and controls them, and `dunlin-membership` connects them to a cluster.
//! Start reading at [`listeners`].

pub mod backup;
pub mod bans;
pub mod births;
pub mod bridges;
pub mod catalog;
pub mod clients;
pub mod disk_watch;
pub mod documents;
pub mod feeds;
pub mod housekeeping;
pub mod internal_connections;
pub mod listeners;
pub mod local_nodes;
pub mod local_token;
pub mod logging;
pub mod message_limits;
#[cfg(not(all(feature = "cluster", target_os = "linux")))]
#[path = "node_identity/disabled.rs"]
pub mod node_identity;
#[cfg(all(feature = "cluster", target_os = "linux"))]
pub mod node_identity;
pub mod partitions;
#[cfg(not(feature = "plugins"))]
#[path = "plugins/disabled.rs"]
pub mod plugins;
#[cfg(feature = "plugins")]
pub mod plugins;
pub mod ports;
pub mod process;
pub mod referenced_files;
#[cfg(not(feature = "plugins"))]
#[path = "rule_preview/disabled.rs"]
pub mod rule_preview;
#[cfg(feature = "plugins")]
pub mod rule_preview;
pub mod scrub;
pub mod storage;
pub mod telemetry;
pub mod topic_history;
pub mod uploads;
pub mod version;
pub mod wiring;
