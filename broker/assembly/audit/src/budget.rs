//! Parts of the audit trail with their own share of `audit.size`, so that a flood in one cannot displace the others.

use std::fmt;

use dunlin_api::audit::AuditEntry;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::entry::{CHANGE, EXPORT, REFUSED};

/// Part of the audit trail.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, VariantArray,
)]
#[serde(rename_all = "lowercase")]
pub enum Budget {
    /// Changes, backups and exports of users by operators.
    Changes,
    /// Changes by callers that are limited to a tenant.
    Tenants,
    /// Exports of messages and sign-ins by operators.
    Exports,
    /// Messages that operators have published.
    Publishes,
    /// Published messages, exports and sign-ins of tenants.
    Traffic,
    /// Refused and invalid requests of known callers.
    Failures,
    /// Refused requests without a valid token.
    Anonymous,
}

/// Writes the serialized name, with which the budget's file names start.
impl fmt::Display for Budget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl Budget {
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the budget that an entry belongs to.
    pub fn of(entry: &AuditEntry) -> Budget {
        let is_tenant = entry.tenant.is_some();
        let is_publish = entry.request.starts_with("POST publish");
        match entry.kind.as_str() {
            REFUSED if entry.role.is_none() => Budget::Anonymous,
            REFUSED => Budget::Failures,
            _ if (400..500).contains(&entry.status) => Budget::Failures,
            CHANGE if is_tenant && !is_publish => Budget::Tenants,
            _ if is_tenant => Budget::Traffic,
            _ if is_publish => Budget::Publishes,
            CHANGE => Budget::Changes,
            EXPORT if entry.request.starts_with("POST ") => Budget::Changes,
            _ => Budget::Exports,
        }
    }

    /// Returns the budget's part of the size of the whole trail.
    pub fn share(self, total_bytes: u64) -> u64 {
        match self {
            Budget::Changes => total_bytes / 2,
            Budget::Tenants | Budget::Exports => total_bytes / 8,
            Budget::Publishes | Budget::Traffic | Budget::Failures | Budget::Anonymous => {
                total_bytes / 16
            }
        }
    }

    /// Returns how many different requests of one caller or tenant get an entry in a period; `None` if every request gets one.
    pub fn entries_per_caller(self) -> Option<usize> {
        match self {
            Budget::Changes => None,
            Budget::Tenants => Some(300),
            _ => Some(60),
        }
    }

    /// Returns whether writes are synced.
    pub fn is_synced(self) -> bool {
        matches!(self, Budget::Changes | Budget::Tenants)
    }
}
