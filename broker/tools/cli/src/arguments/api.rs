//! Options to connect to the HTTP API of a running broker.

use std::path::PathBuf;

use clap::Args;

/// Options to connect to the HTTP API of a running broker.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ApiOptions {
    /// Address of the HTTP API (admin.address), with https:// if it has TLS [default: from the
    /// configuration, or else 127.0.0.1:9883]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,
    /// PEM file with the CA of the API's certificate, or with that certificate [default: from the
    /// configuration, or else the system's CAs]
    #[arg(long, value_name = "FILE")]
    pub admin_cafile: Option<PathBuf>,
    /// Admin token; can also be set with the variable DUNLIN__ADMIN__TOKEN [default: from the configuration, or the
    /// token that a local broker created, if you are its user or root]
    #[arg(long, value_name = "TOKEN")]
    pub admin_token: Option<String>,
    /// Configuration file with the address and token [default: from the variable DUNLIN_CONFIG, or
    /// /etc/dunlin/dunlin.toml if it exists]
    #[arg(short, long, value_name = "FILE", conflicts_with = "admin")]
    pub config: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}
