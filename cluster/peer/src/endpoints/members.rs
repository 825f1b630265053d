//! Decides in each handshake whether the peer is a member of the cluster.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use dunlin_meta::NodeId;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;

use crate::identity::clock::system_time;
use crate::identity::verify::{CertificateRefusal, CertifiedNode};
use crate::{Authority, ClusterClock, Identity};

pub(crate) struct Members {
    own: ArcSwap<(Identity, Arc<CertifiedKey>)>,
    /// Certificate without expiry. A node that has the private key of the CA presents it instead of its regular
    /// certificate.
    timeless: ArcSwapOption<CertifiedKey>,
    clock: ArcSwap<ClusterClock>,
    // Members and removed nodes of the cluster. Locked only during handshakes and membership changes.
    memberships: Mutex<HashMap<NodeId, Membership>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    Member,
    Removed,
}

impl Members {
    pub fn new(identity: Identity) -> io::Result<Self> {
        let key = Arc::new(identity.certified_key()?);
        Ok(Self {
            own: ArcSwap::from_pointee((identity, key)),
            timeless: ArcSwapOption::empty(),
            clock: ArcSwap::default(),
            memberships: Mutex::default(),
        })
    }

    pub fn set_identity(&self, identity: Identity) -> io::Result<()> {
        let key = Arc::new(identity.certified_key()?);
        self.own.store(Arc::new((identity, key)));
        Ok(())
    }

    pub fn set_authority(&self, authority: Option<&Authority>) -> io::Result<()> {
        let Some(authority) = authority else {
            self.timeless.store(None);
            return Ok(());
        };
        let own = self.identity();
        let timeless = Identity::generate_without_expiry(authority, own.node())?;
        let key = timeless.with_trust(own.trust().clone()).certified_key()?;
        self.timeless.store(Some(Arc::new(key)));
        Ok(())
    }

    pub fn set_clock(&self, clock: Arc<ClusterClock>) {
        self.clock.store(clock);
    }

    pub fn identity(&self) -> Identity {
        self.own.load().0.clone()
    }

    pub fn certified_key(&self) -> Arc<CertifiedKey> {
        let timeless = self.timeless.load_full();
        timeless.unwrap_or_else(|| self.own.load().1.clone())
    }

    pub fn set_membership(&self, node: NodeId, membership: Membership) {
        self.memberships.lock().insert(node, membership);
    }

    /// Verifies a peer's certificate, and returns the node that it names if that node is a member. `others` are the
    /// other certificates that the peer sent.
    pub fn admit(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<CertifiedNode, CertificateRefusal> {
        let own = self.own.load();
        let now = self.clock.load().time(&own.0, system_time(now));
        let certified = own.0.verify_peer(certificate, others, now)?;
        match self.memberships.lock().get(&certified.node) {
            Some(Membership::Member) => Ok(certified),
            Some(Membership::Removed) => Err(CertificateRefusal::Removed),
            None => Err(CertificateRefusal::NotAMember),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::ClusterId;
    use crate::identity::authority::CERTIFICATE_LIFETIME;

    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    fn node(number: u64) -> NodeId {
        NodeId(NonZeroU64::new(number).expect("not zero"))
    }

    fn admit(
        members: &Members,
        identity: &Identity,
        at: SystemTime,
    ) -> Result<CertifiedNode, CertificateRefusal> {
        let now = at
            .duration_since(SystemTime::UNIX_EPOCH)
            .expect("after 1970");
        let shown = identity.certified_key().expect("a key").cert;
        members.admit(&shown[0], &shown[1..], UnixTime::since_unix_epoch(now))
    }

    #[test]
    fn only_members_are_admitted() {
        let now = SystemTime::UNIX_EPOCH + 60 * YEAR;
        let authority = Authority::generate(ClusterId(1), now).expect("an authority");
        let identity =
            |number| Identity::generate(&authority, node(number), now).expect("an identity");
        let members = Members::new(identity(1)).expect("members");
        let other = identity(2);
        let denied = Err(CertificateRefusal::NotAMember);
        assert_eq!(admit(&members, &other, now), denied);

        members.set_membership(node(2), Membership::Member);
        let certified = |expired| {
            Ok(CertifiedNode {
                node: node(2),
                is_expired: expired,
            })
        };
        assert_eq!(admit(&members, &other, now), certified(false));
        assert_eq!(
            admit(&members, &other, now + CERTIFICATE_LIFETIME),
            certified(false)
        );
        let issued_at = |time| Identity::generate(&authority, node(2), time).expect("an identity");
        // A wrong clock neither refuses a valid certificate nor accepts one that has long expired.
        for clock in [now, now + YEAR, SystemTime::UNIX_EPOCH] {
            assert_eq!(admit(&members, &other, clock), certified(false));
            assert_eq!(
                admit(&members, &issued_at(now + YEAR), clock),
                certified(false)
            );
            assert_eq!(
                admit(&members, &issued_at(now - YEAR), clock),
                certified(true)
            );
        }

        // Certificates of other CAs are refused. The error depends on whether the CA names the same cluster ID.
        for (cluster, error) in [
            (1, CertificateRefusal::OtherAuthority),
            (2, CertificateRefusal::OtherCluster),
        ] {
            let authority = Authority::generate(ClusterId(cluster), now).expect("an authority");
            let foreign = Identity::generate(&authority, node(2), now).expect("an identity");
            assert_eq!(admit(&members, &foreign, now), Err(error));
        }
        members.set_membership(node(2), Membership::Removed);
        assert_eq!(
            admit(&members, &other, now),
            Err(CertificateRefusal::Removed)
        );
    }

    #[test]
    fn certificates_expire_by_the_time_of_the_cluster() {
        let now = SystemTime::UNIX_EPOCH + 60 * YEAR;
        let month = CERTIFICATE_LIFETIME / 3;
        let authority = Authority::generate(ClusterId(1), now).expect("an authority");
        let identity = |number, months: u32| {
            Identity::generate(&authority, node(number), now - months * month).expect("an identity")
        };
        let members = Members::new(identity(1, 1)).expect("members");
        members.set_membership(node(2), Membership::Member);
        let clock = Arc::new(ClusterClock::default());
        for number in [3, 4] {
            clock.record(node(number), 60 * YEAR.as_secs() * 1_000);
        }
        members.set_clock(clock);
        for own in [now - month, now + month * 3 / 2] {
            for (months, is_expired) in [(2, false), (4, true)] {
                let certified = admit(&members, &identity(2, months), own).expect("a member");
                assert_eq!(certified.is_expired, is_expired);
            }
        }
    }

    #[test]
    fn a_node_can_miss_a_ca_rotation_within_the_overlap() {
        let now = SystemTime::UNIX_EPOCH + 60 * YEAR;
        let overlap = CERTIFICATE_LIFETIME / 2;
        let first = Authority::generate(ClusterId(1), now).expect("an authority");
        let second = first.rotate(now, overlap).expect("a successor");
        let third = second.rotate(now, overlap).expect("a successor");
        let identity = |authority, number| {
            Identity::generate(authority, node(number), now).expect("an identity")
        };
        let (outdated, up) = (identity(&first, 1), identity(&third, 2));
        assert!(
            !outdated
                .clone()
                .with_trust(third.trust().clone())
                .is_signed_by_newest()
        );
        assert!(outdated.is_signed_by_newest() && up.is_signed_by_newest());
        let members = |identity: &Identity| {
            let members = Members::new(identity.clone()).expect("members");
            members.set_membership(node(1), Membership::Member);
            members.set_membership(node(2), Membership::Member);
            members
        };
        assert!(admit(&members(&outdated), &up, now).is_ok());
        assert!(admit(&members(&up), &outdated, now).is_ok());
        let late = now + overlap + Duration::from_secs(1);
        let up = up.with_trust(third.trust().without_expired(late));
        let refused = Err(CertificateRefusal::OtherAuthority);
        assert_eq!(admit(&members(&outdated), &up, late), refused);
        assert_eq!(admit(&members(&up), &outdated, late), refused);
    }
}
