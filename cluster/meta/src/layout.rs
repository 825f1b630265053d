//! Encoding of proposals, the entries of the metadata log: the number of each variant, followed by its fields.
//!
//! The encoding of a variant never changes. New variants get a new number and a new cluster version, and are proposed
//! only when the cluster has at least that version, which all members then support.
//!
//! # Adding a command
//!
//! 1. Raise `newest` of [`Versions::SUPPORTED`], unless the current release has already raised it.
//! 2. Declare the variant below, with `since` and that number. Until
//!    [`ClusterState::version`](crate::ClusterState::version) reaches it, nodes refuse to propose the command with
//!    [`Refusal::RequiresNewerVersion`](crate::Refusal), so callers need to work without it.
//! 3. Add the expected bytes to `tests/meta/bytes.rs`. The test fails without them.
//!
//! Frames between nodes (`frames` in `dunlin-node`) are declared in the same way. Before sending
//! a newer frame, check [`Versioned::introduced_in`](crate::wire::Versioned) against the cluster
//! version, and send older frames if it is too high. A frame keeps its `since` only while a supported version lacks it.
//!
//! # Versions
//!
//! A node can't join or come up if its supported versions exclude the cluster's, and the software version in the hello
//! refuses links to releases before the previous one. A new cluster starts with the newest version.

use crate::ids::ClusterIdentity;
use crate::proposal::{Command, MAX_BATCH_BYTES, Proposal};
use crate::state::members::{NodeInfo, RaftRole, Versions};
use crate::state::routes::Interest;
use crate::state::stores::RetainedState;
use crate::wire::{DecodeError, Reader, Wire, wire_enum, wire_struct};

/// First byte of each encoded proposal, which identifies the format.
const FORMAT: u8 = 1;

/// Maximum size of a proposal: a full batch and one filter of maximum length.
const MAX_PROPOSAL_BYTES: usize = MAX_BATCH_BYTES + 70_000;

wire_enum! {
    Proposal {
        1 Bootstrap { cluster first_node }
        2 Up { node previous_epoch process }
        3 Batch { node epoch sequence commands }
        4 Expire { node epoch lease_ms } since 4
        5 RemoveLost { node process command } since 5
        6 ForceVersion { version } since 6
    }
    Command {
        1 Join { node token now }
        2 Ready {}
        3 Down { node epoch }
        4 Remove { node }
        5 Role { node role }
        6 Voters { count }
        7 Version { version }
        8 Digests { digests }
        9 AddToken { token now expires }
        10 RevokeToken { token }
        11 AssignStore { store incarnation owner follower }
        12 Retained { store state }
        13 Route { store filter interest }
        14 BeginSession { client store }
        15 EndSession { client generation }
        16 StartFailover { node store parent }
        17 Replace { node token now replaced }
        18 FailBack { store }
        19 EditAccess { version entries } since 3
        20 ImportAccess { version offset total entries } since 3
        21 SetFollowers { store incarnation followers are_enough now } since 4
        22 PlaceReplicas { store nodes } since 4
        23 Promote { store node } since 4
        24 EditAccessPart { version offset total entries } since 4
        30 SetCopies { store clients are_present } since 4
        31 MoveSessions { store clients began_at } since 4
        35 Lease { lease_ms } since 4
        40 SetLeaving { node is_leaving } since 5
        41 WantCopies { store count } since 5
        42 CompleteRemoval { node has_stopped } since 5
        48 NameStream { name } since 5
        49 PartitionRoute { store partition filter interest } since 5
        50 DurableFilters { client filters } since 6
    }
    RaftRole { 0 Learner {} 1 Voter {} }
    RetainedState { 0 Loading {} 1 Ready {} 2 Stale {} }
}

wire_struct! {
    ClusterIdentity { id client_id_key }
    NodeInfo { id name addresses zone versions }
    Versions { oldest newest }
}

/// One byte: `persistent << 2 | clean`, where each part is 0 for no interest, or the QoS plus 1.
impl Wire for Interest {
    fn put(&self, out: &mut Vec<u8>) {
        let [clean, persistent] = [self.clean, self.persistent].map(|qos| match qos {
            None => 0,
            Some(qos @ 0..=2) => qos + 1,
            Some(_) => 0xff, // Not a QoS. The reader rejects it.
        });
        out.push(persistent << 2 | clean);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let byte = input.byte()?;
        match byte >> 4 {
            0 => Ok(Interest {
                clean: (byte & 3).checked_sub(1),
                persistent: (byte >> 2).checked_sub(1),
            }),
            _ => Err(DecodeError("unknown interest")),
        }
    }
}

impl Proposal {
    /// Encodes the proposal.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        self.put(&mut out);
        out
    }

    /// Decodes a proposal.
    ///
    /// Leaders call this before they append a proposal, because every node must be able to read
    /// each entry of the log.
    pub fn decode(bytes: &[u8]) -> Result<Proposal, DecodeError> {
        let mut input = Reader(bytes);
        if bytes.len() > MAX_PROPOSAL_BYTES {
            return Err(DecodeError("proposal is too long"));
        }
        if input.byte()? != FORMAT {
            return Err(DecodeError("unsupported proposal format"));
        }
        let proposal = input.read()?;
        if input.is_empty() {
            Ok(proposal)
        } else {
            Err(DecodeError("unexpected data after a proposal"))
        }
    }
}
