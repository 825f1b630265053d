//! Protection of sessions from clients that use the same client ID behind another mount point.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering;

use super::session::{Session, UNKNOWN_MOUNT_POINT};

/// Mount point of a listener, and the mount points of other listeners that differ from it. Mount points are kept as
/// fingerprints, because a session has no space for a string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountPoints {
    own: u32,
    others: Box<[u32]>,
}

impl MountPoints {
    /// Creates the [`MountPoints`] of a listener whose mount point is `own`. `all` contains the mount points of all
    /// listeners. A listener without a mount point counts as having an empty one.
    pub fn new<'a>(own: &str, all: impl IntoIterator<Item = &'a str>) -> Self {
        let own = fingerprint(own);
        let others = all
            .into_iter()
            .map(fingerprint)
            .filter(|other| *other != own);
        MountPoints {
            own,
            others: others.collect(),
        }
    }

    /// Returns whether another listener has a different mount point.
    pub fn other_listener_has_different_mount_point(&self) -> bool {
        !self.others.is_empty()
    }

    /// Returns whether a client of this listener may take over a session. This is forbidden if the session's mount
    /// point differs from this listener's and belongs to another listener. It is allowed if no listener has the
    /// session's mount point any more, because the session's own client couldn't return otherwise.
    pub fn may_take_over(&self, session: &Session) -> bool {
        !self
            .others
            .contains(&session.mount_point.load(Ordering::Relaxed))
    }

    /// Records that a session belongs to a client of this listener.
    pub fn assign(&self, session: &Session) {
        session.mount_point.store(self.own, Ordering::Relaxed);
    }
}

fn fingerprint(mount_point: &str) -> u32 {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(mount_point);
    (hash as u32).max(UNKNOWN_MOUNT_POINT + 1)
}
