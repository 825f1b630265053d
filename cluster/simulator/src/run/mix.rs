//! The kinds of faults, and the mix of them in one run.

use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Crash,
    FailedWrite,
    PlannedStop,
    Suspension,
    BlockedPair,
    Partition,
    StuckDisk,
    FullDisk,
    LostMachine,
    SuspendedFollower,
    StalledReplication,
    BrokenLink,
    Silence,
    Damage(DamageKind),
    SlowDisk,
    ClockStep,
    ClockDrift,
    PowerLossEverywhere,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    FlippedBit,
    ZeroedBlock,
    MisplacedBlock,
    UnreadableBlock,
    TruncatedFile,
    MissingFile,
    RolledBackDirectory,
}

impl DamageKind {
    /// The kinds that stay within one block.
    pub const LOCAL: [Self; 4] = [
        Self::FlippedBit,
        Self::ZeroedBlock,
        Self::MisplacedBlock,
        Self::UnreadableBlock,
    ];

    /// Returns the name in the statistics.
    pub fn name(self) -> &'static str {
        match self {
            Self::FlippedBit => "damage: flipped bits",
            Self::ZeroedBlock => "damage: zeroed blocks",
            Self::MisplacedBlock => "damage: misplaced blocks",
            Self::UnreadableBlock => "damage: unreadable blocks",
            Self::TruncatedFile => "damage: truncated files",
            Self::MissingFile => "damage: missing files",
            Self::RolledBackDirectory => "damage: directories rolled back",
        }
    }

    /// Returns whether the damage stays within one block.
    pub fn is_local(self) -> bool {
        Self::LOCAL.contains(&self)
    }
}

/// The faults of runs without bad hardware. A fault that is listed several times is more frequent.
pub const BASIC_FAULTS: [Fault; 17] = [
    Fault::Crash,
    Fault::Crash,
    Fault::FailedWrite,
    Fault::PlannedStop,
    Fault::Suspension,
    Fault::BlockedPair,
    Fault::Partition,
    Fault::Partition,
    Fault::StuckDisk,
    Fault::Suspension,
    Fault::Partition,
    Fault::FullDisk,
    Fault::LostMachine,
    Fault::SuspendedFollower,
    Fault::StalledReplication,
    Fault::StalledReplication,
    Fault::BrokenLink,
];

const HARDWARE_FAULTS: [Fault; 11] = [
    Fault::Damage(DamageKind::FlippedBit),
    Fault::Damage(DamageKind::ZeroedBlock),
    Fault::Damage(DamageKind::MisplacedBlock),
    Fault::Damage(DamageKind::UnreadableBlock),
    Fault::Damage(DamageKind::TruncatedFile),
    Fault::Damage(DamageKind::MissingFile),
    Fault::Damage(DamageKind::RolledBackDirectory),
    Fault::SlowDisk,
    Fault::ClockStep,
    Fault::ClockDrift,
    Fault::PowerLossEverywhere,
];

/// Chooses the kinds of faults for a run. A run with only a few kinds repeats and combines them in ways that would be rare
/// in a run with all kinds.
pub fn random_mix(rng: &mut Rng) -> Vec<Fault> {
    let mut mix = vec![rng.pick(&HARDWARE_FAULTS); 5];
    for faults in [&HARDWARE_FAULTS[..], &BASIC_FAULTS] {
        let rarity = rng.pick(&[2, 4, 8]);
        mix.extend(faults.iter().filter(|_| rng.one_in(rarity)));
    }
    mix
}
