//! Versions of the format of log records. They allow nodes of different releases to read each other's logs.

use super::kind;

/// A version of the record format, which determines the kinds of change that a record may contain.
///
/// During a rolling update, a node may have to read the replicated log of a node with a newer release. Records are
/// therefore written in the newest version that *every* node of the cluster can read, not in the newest one that the
/// writer supports.
///
/// # Adding a kind of change
///
/// 1. Raise `Versions::SUPPORTED` of `dunlin-meta`, unless the current release has already raised it. Set
///    [`FormatVersion::NEWEST`] to the same number.
/// 2. Declare the kind in `bytes/kind.rs`, in a `since` block with that number.
/// 3. In `write.rs`, write the kind only if `format` has at least that number. Otherwise write older kinds with the
///    same meaning, or as much of it as they can express.
/// 4. Add the encoded bytes to `bytes/tests.rs`, which fails without them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FormatVersion(u16);

impl Default for FormatVersion {
    fn default() -> Self {
        FormatVersion::OLDEST
    }
}

impl FormatVersion {
    /// The record format that every release can read.
    pub const OLDEST: FormatVersion = FormatVersion(1);
    /// The newest record format that this release can read and write.
    pub const NEWEST: FormatVersion = FormatVersion(5);
    /// The oldest format version in which the header of a log segment may state that a single writer has written the
    /// whole segment. This mark lets a repair reuse more of an outdated copy of the log.
    pub const FIRST_WITH_SINGLE_WRITER_SEGMENT_MARK: FormatVersion = FormatVersion(5);

    /// Returns the newest record format that all nodes can read. `version` is the cluster version, which every node
    /// supports.
    #[must_use]
    pub fn for_cluster_version(version: u16) -> Self {
        FormatVersion(version).clamp(FormatVersion::OLDEST, FormatVersion::NEWEST)
    }

    /// Returns the number of the format version. It equals the cluster version that introduced the format.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Returns whether records of this format version contain the provenance of messages.
    #[must_use]
    pub fn has_provenance(self) -> bool {
        self.supports(kind::PROVENANCE)
    }

    /// Returns whether this format version can keep a part of a queue in a [`Backlog`](crate::Backlog).
    #[must_use]
    pub fn has_backlogs(self) -> bool {
        self.supports(kind::DEFERRED)
    }

    /// Returns whether this format version can record [`Gaps`](crate::Gaps) in the offsets of a stream.
    #[must_use]
    pub fn supports_stream_offset_gaps(self) -> bool {
        self.supports(kind::GAPS_SET)
    }

    /// Returns whether this format version can record a page that was [split](crate::Page::split).
    #[must_use]
    pub fn has_split_pages(self) -> bool {
        self.supports(kind::PAGE_DETAILS)
    }

    /// Returns whether this format version supports [`Change::Identified`](crate::Change::Identified), which records
    /// the listener and user with which a session's client has connected.
    pub(crate) fn has_identities(self) -> bool {
        self.supports(kind::IDENTIFIED)
    }

    /// Returns the oldest format version with the given kind of change.
    pub(crate) fn of_kind(kind: u8) -> Self {
        kind::format_version_that_introduced(kind).map_or(FormatVersion::OLDEST, FormatVersion)
    }

    /// Whether records of this format version may contain the given kind of change.
    pub(super) fn supports(self, kind: u8) -> bool {
        kind::format_version_that_introduced(kind).is_some_and(|since| since <= self.0)
    }
}

#[cfg(test)]
mod tests {
    use dunlin_session::SessionId;

    use super::*;
    use crate::Change;

    #[test]
    fn clusters_with_older_nodes_use_an_older_format() {
        // A node assumes version 0 until it knows the cluster's version.
        assert_eq!(FormatVersion::for_cluster_version(0), FormatVersion::OLDEST);
        assert_eq!(FormatVersion::for_cluster_version(1), FormatVersion::OLDEST);
        // Newer nodes may have raised the cluster version further than this release supports.
        assert_eq!(
            FormatVersion::for_cluster_version(u16::MAX),
            FormatVersion::NEWEST
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "doesn't support change kind 4")]
    fn kinds_of_later_formats_are_not_written() {
        let session = SessionId::new(0, 1);
        assert!(
            FormatVersion::OLDEST.supports(kind::SESSION_ENDED)
                && !FormatVersion(0).supports(kind::SESSION_ENDED)
        );
        Change::SessionEnded { session }.write(FormatVersion(0), &mut Vec::new());
    }
}
