//! What a seed chooses before its run begins, and the choices that give an injected bug an effect.

use std::time::Duration;

use crate::bug::Bug;
use crate::environment::Settings;
use crate::features::{Features, SLOW_LINK_BYTES_PER_SECOND};
use crate::network::NetworkConditions;
use crate::rng::Rng;
use crate::run::mix::{self, DamageKind, Fault};

#[derive(Debug)]
pub struct Scenario {
    pub machines: usize,
    pub settings: Settings,
    pub conditions: NetworkConditions,
    /// The kinds of faults. Empty in a run without faults.
    pub mix: Vec<Fault>,
    /// Whether a fault may begin before the cluster has recovered from the previous one.
    pub may_overlap: bool,
}

impl Scenario {
    pub fn random(rng: &mut Rng, features: Features) -> Self {
        let mut mix = if rng.one_in(8) {
            Vec::new()
        } else if features.has_bad_hardware {
            mix::random_mix(rng)
        } else {
            mix::BASIC_FAULTS.to_vec()
        };
        if features.has_silences {
            mix.resize(2 * mix.len(), Fault::Silence);
        }
        Scenario {
            machines: rng.pick(&[3, 3, 3, 4, 5, 7]),
            settings: Settings::random(rng, features),
            conditions: NetworkConditions {
                delay: Duration::from_micros(rng.pick(&[50, 300, 3_000, 20_000])),
                max_frames_in_flight: rng.pick(if mix.is_empty() {
                    &[10_000]
                } else {
                    &[2, 20, 10_000]
                }),
                bulk_bytes_per_second: rng.pick(&[2 << 20, 10 << 20, 1 << 30]),
                message_bytes_per_second: features.has_flood.then_some(SLOW_LINK_BYTES_PER_SECOND),
            },
            mix,
            may_overlap: rng.one_in(2),
        }
    }

    /// Chooses a scenario with only the features that a bug needs, and with the faults that reveal it.
    pub fn revealing(rng: &mut Rng, bug: Bug) -> Self {
        let mut scenario = Scenario::random(rng, features_revealing(bug));
        let Some(faults) = faults_revealing(bug) else {
            return scenario;
        };
        scenario.mix = faults.to_vec();
        scenario.machines = 3;
        scenario.may_overlap = bug == Bug::StandbyNotFollowing;
        let settings = &mut scenario.settings;
        settings.replication.copies = match bug {
            // Other nodes hold CONNECTs for a store with a replica after a crash too, because they expect a failover.
            Bug::StopNotAnnounced => 1,
            _ => 2,
        };
        settings.replication.min_copies = match bug {
            Bug::MinCopiesIgnored | Bug::ReplicaNotAwaited => Some(2),
            _ => Some(1),
        };
        settings.takeover = Duration::from_secs(1);
        settings.padding_bytes = 0;
        settings.load_time_per_mib = Duration::from_millis(100);
        scenario
    }
}

fn features_revealing(bug: Bug) -> Features {
    let mut features = Features::default();
    match bug {
        Bug::EventsNotPublished => features.has_presence = true,
        Bug::TenantsMerged => features.has_tenants = true,
        Bug::QuotasIgnored | Bug::TenantOvercharged => features.has_quotas = true,
        Bug::AdmittedBeforeImport => {
            features.has_catalog = true;
            features.has_plugins = true;
            features.is_restored = true;
        }
        Bug::ReadinessNotChecked | Bug::CasesRunAtEachStart => features.has_plugins = true,
        Bug::RulesNotApplied => features.has_catalog = true,
        Bug::TenantErasedOnOneNode => features.has_tenant_deletion = true,
        Bug::CreditIgnored => features.has_flood = true,
        Bug::BackupLacksStore => features.has_backups = true,
        Bug::RemovalNotPrepared => features.has_removals = true,
        Bug::QueueKeyIgnored
        | Bug::QueueDropsMessages
        | Bug::PoisonRetriedForever
        | Bug::StreamDropsMessages => features.has_feeds = true,
        Bug::ShorterLogTrusted | Bug::DamagedReplicaTakesOver | Bug::NoScrub => {
            features.has_bad_hardware = true;
        }
        // A stream keeps its messages, so the old files of each store are still needed when it returns.
        Bug::WholeStoreCopiedBack => {
            features.has_feeds = true;
            features.partitions = Some(3);
        }
        Bug::SystemClockTrusted => {
            features.has_feeds = true;
            features.has_bad_hardware = true;
        }
        _ => {}
    }
    features
}

/// Returns the faults for a bug that the usual mix rarely reveals.
fn faults_revealing(bug: Bug) -> Option<&'static [Fault]> {
    Some(match bug {
        Bug::ReplicaNotAwaited | Bug::MinCopiesIgnored => &[Fault::StalledReplication],
        Bug::StandbyNotFollowing => &[Fault::PlannedStop, Fault::Partition],
        Bug::ReplicasNotListed
        | Bug::InterruptedReplicaDeleted
        | Bug::WholeStoreCopiedBack
        | Bug::ReadinessNotChecked
        | Bug::CasesRunAtEachStart
        | Bug::FailbackKeepsOldLog => &[Fault::Crash],
        // A node that is cut off accepts a device while its lease lasts, and forgets the will when it is marked as down.
        Bug::WillBackupNotAwaited => &[Fault::Partition],
        Bug::FailoverNotNoticed => &[Fault::Suspension],
        Bug::StopNotAnnounced | Bug::ConnectNotHeld => &[Fault::PlannedStop],
        Bug::ShorterLogTrusted => &[Fault::Damage(DamageKind::TruncatedFile)],
        Bug::DamagedReplicaTakesOver | Bug::NoScrub => &[Fault::Damage(DamageKind::FlippedBit)],
        Bug::SystemClockTrusted => &[Fault::ClockStep],
        Bug::CreditIgnored => &[],
        _ => return None,
    })
}
