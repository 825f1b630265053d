//! Client IDs that bridges without `remote_clientid` use on their remote brokers. `bridge-id/NAME` has a JSON string.
//!
//! A record outlives the configuration of its bridge, as the session on the remote broker does.

use std::collections::BTreeMap;

use dunlin_entries::Changes;

use crate::catalog::{BRIDGE_ID, Catalog};

impl Catalog {
    pub fn bridge_id(&self, bridge: &str) -> Option<String> {
        self.read(&format!("{BRIDGE_ID}{bridge}"))
    }

    /// Returns the client IDs by the names of their bridges.
    pub fn bridge_ids(&self) -> BTreeMap<String, String> {
        let all = self.read_all(BRIDGE_ID);
        all.map(|(bridge, id)| (bridge.into(), id)).collect()
    }

    pub fn set_bridge_id(&mut self, bridge: &str, id: &str) {
        self.write(&format!("{BRIDGE_ID}{bridge}"), &id);
    }

    /// Removes all client IDs of bridges. Returns whether there were any.
    pub(crate) fn forget_bridge_ids(&mut self) -> bool {
        let has_any = !self.entries.positions_within(BRIDGE_ID).is_empty();
        self.replace_within(BRIDGE_ID, Changes::new());
        has_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bridge_id_is_valid_and_changes_no_access() {
        let before = Catalog::default();
        let mut catalog = before.next();
        catalog.set_bridge_id("cloud", "cloud.pi");
        assert_eq!(catalog.bridge_id("cloud").as_deref(), Some("cloud.pi"));
        assert_eq!(catalog.problems().count(), 0);
        assert!(!catalog.kinds_changed_since(&before).has_access());

        assert!(catalog.forget_bridge_ids());
        assert_eq!(catalog.bridge_id("cloud"), None);
        assert!(!catalog.forget_bridge_ids());
    }
}
