//! Decides between the catalog that a node has stored and the one in the metadata log of its cluster.
//!
//! The log wins, unless it has no users, rules, queues or settings yet. That is the case after `dunlin cluster init`,
//! `dunlin cluster recover` and a restore, and the node then imports its own.

use crate::catalog::{Catalog, Kind};

/// Catalog that a node puts into effect after it has read the log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Adoption {
    pub catalog: Catalog,
    /// Whether `catalog` has users or rules of this node that the log lacks.
    pub is_unshared: bool,
}

/// Returns the catalog to use, or `None` if that is still `own`. Until the node has caught up with the log, only a higher
/// version counts, because the node's file may be newer than its log.
pub(crate) fn adopt(own: &Catalog, logged: Catalog, is_caught_up: bool) -> Option<Adoption> {
    if logged.version == 0 || logged.version <= own.version && !is_caught_up {
        return None;
    }
    let is_unshared = logged.access_version() == 0 && own.access_version() > 0;
    if !is_unshared {
        return Some(Adoption {
            catalog: logged,
            is_unshared,
        });
    }
    let mut catalog = own.clone();
    catalog.version = logged.version;
    let changes = logged.entries.changes_since(&own.entries);
    catalog
        .entries
        .extend(changes.filter(|(key, _)| Kind::of(key).is_apart_from_users()));
    catalog.change_head(|head| {
        head.origin = logged.head().origin;
        head.access_version = None;
    });
    Some(Adoption {
        catalog,
        is_unshared,
    })
}

/// Returns whether `next` is a later version of `own`. Otherwise, the operator may want users or rules of `own` back.
pub(crate) fn is_successor(next: &Catalog, own: &Catalog) -> bool {
    next.version > own.version && next.head().origin == own.head().origin
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(version: u64, origin: &str, key: &str) -> Catalog {
        let mut catalog = Catalog {
            version,
            entries: [(key, "x")].into_iter().collect(),
        };
        catalog.change_head(|head| {
            head.origin = origin.into();
            head.access_version = Kind::of(key).keeps_access().then_some(0);
        });
        catalog
    }

    #[test]
    fn the_log_wins_once_it_is_newer_or_complete() {
        let own = catalog(5, "a", "user/ada");
        for (version, is_caught_up, is_adopted) in [
            (0, true, false),
            (4, false, false),
            (5, false, false),
            (4, true, true),
            (6, false, true),
        ] {
            let logged = catalog(version, "a", "user/bob");
            let adopted =
                adopt(&own, logged.clone(), is_caught_up).map(|adoption| adoption.catalog);
            assert_eq!(adopted, is_adopted.then_some(logged), "version {version}");
        }
    }

    #[test]
    fn a_log_with_only_bans_takes_the_users_of_the_node() {
        let mut own = catalog(5, "a", "user/ada");
        own.entries.set("ban/own/0000", "x");
        own.entries.set("old-password/ada", "x");
        let adoption =
            adopt(&own, catalog(1, "b", "ban/logged/0000"), true).expect("the log has a version");
        let mut expected = catalog(1, "b", "user/ada");
        expected.entries.set("ban/logged/0000", "x");
        expected.entries.set("old-password/ada", "x");
        assert_eq!(
            adoption,
            Adoption {
                catalog: expected,
                is_unshared: true
            }
        );
    }
}
