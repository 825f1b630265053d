//! Bootstrap of clusters, joining, certificates, and removal of nodes.

pub(crate) mod administration;
pub(crate) mod admission;
pub(crate) mod authority;
pub(crate) mod bootstrap;
pub(crate) mod certificate;
pub(crate) mod error;
pub(crate) mod first_token;
pub(crate) mod join;
pub(crate) mod membership;
pub(crate) mod recover;
pub(crate) mod retired;
pub(crate) mod token_ages;
pub(crate) mod tokens;
