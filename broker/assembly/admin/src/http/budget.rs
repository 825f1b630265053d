//! Memory and file descriptors for the HTTP connections beyond the fixed limits of the admin address.

use std::collections::HashMap;
use std::sync::Arc;

use dunlin_connection::{Admissions, LentSlot};
use dunlin_router::admission::large_packets::LargePackets;
use parking_lot::Mutex;

/// Memory of a small request: the buffers of HTTP and TLS, its tasks, its subscription, and a small reply.
const REQUEST_BYTES: u64 = 64 << 10;
/// Number of copies in which a request keeps its headers and its body.
const REQUEST_COPIES: u64 = 4;
/// Number of requests that the broker's reserve of file descriptors covers, so that they work on a full node.
const GUARANTEED_REQUESTS: u32 = 32;
/// Memory that requests and replies get however much the rest of the process uses.
const GUARANTEED_BYTES: u64 = 4 << 20;

/// Parts of `limits.memory` and `limits.connections` that HTTP connections use.
pub struct Budget {
    memory: Arc<LargePackets>,
    admissions: Arc<Admissions>,
    max_open_files: u32,
    usage: Mutex<Usage>,
}

/// Part of the [`Budget`], which is freed when this is dropped.
pub struct Reservation {
    budget: Arc<Budget>,
    tenant: Option<String>,
    amount: Amount,
    _slot: Option<LentSlot>,
}

/// Setting that leaves no room for a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    #[error("limits.memory")]
    Memory,
    #[error("limits.connections")]
    Connections,
}

#[derive(Default)]
struct Usage {
    /// Requests and replies of all callers.
    total: Amount,
    /// Requests and replies of the tenants that have any.
    tenants: HashMap<String, Amount>,
}

#[derive(Clone, Copy, Default)]
struct Amount {
    requests: u32,
    bytes: u64,
}

impl Budget {
    pub fn new(memory: Arc<LargePackets>, admissions: Arc<Admissions>) -> Arc<Self> {
        let files = dunlin_os::process::open_file_limit().unwrap_or(u64::MAX);
        Arc::new(Budget {
            memory,
            admissions,
            max_open_files: u32::try_from(files).unwrap_or(u32::MAX),
            usage: Mutex::default(),
        })
    }

    /// Returns the number of requests that have a reservation.
    pub fn requests(&self) -> u32 {
        self.usage.lock().total.requests
    }

    /// Returns the number of small requests that fit into the memory and connections that nobody uses at the moment.
    pub fn unused_room(&self) -> usize {
        let connections = self.admissions.lendable(self.max_open_files);
        let memory = self.memory.free_bytes() / REQUEST_BYTES;
        memory.min(connections.into()) as usize
    }

    /// Reserves room for a request whose headers and body have `bytes`, and for its connection. Requests get half of the
    /// memory.
    pub fn reserve_request(
        self: &Arc<Self>,
        tenant: Option<&str>,
        bytes: usize,
    ) -> Result<Reservation, Shortage> {
        let amount = Amount {
            requests: 1,
            bytes: REQUEST_BYTES + REQUEST_COPIES * bytes as u64,
        };
        self.reserve(tenant, amount, self.memory_limit() / 2)
    }

    /// Reserves memory for a reply. Replies get an eighth more than requests, so that these never leave them without room.
    pub fn reserve_reply(
        self: &Arc<Self>,
        tenant: Option<&str>,
        bytes: u64,
    ) -> Result<Reservation, Shortage> {
        let amount = Amount { requests: 0, bytes };
        self.reserve(tenant, amount, self.memory_limit() / 8 * 5)
    }

    fn reserve(
        self: &Arc<Self>,
        tenant: Option<&str>,
        amount: Amount,
        max_bytes: u64,
    ) -> Result<Reservation, Shortage> {
        let mut usage = self.usage.lock();
        // The use of a tenant counts twice, so it always leaves as much to others as it takes.
        let own = tenant.and_then(|name| usage.tenants.get(name));
        let own = own.copied().unwrap_or_default();
        let bytes = usage.total.bytes + own.bytes + amount.bytes;
        if bytes > max_bytes {
            return Err(Shortage::Memory);
        }
        let mut slot = None;
        if amount.requests > 0 && usage.total.requests + own.requests >= GUARANTEED_REQUESTS {
            let lent = self.admissions.lend(self.max_open_files, own.requests);
            slot = Some(lent.ok_or(Shortage::Connections)?);
        }
        if bytes > GUARANTEED_BYTES && !self.memory.try_charge(amount.bytes) {
            return Err(Shortage::Memory);
        }
        usage.total.add(amount);
        if let Some(name) = tenant {
            usage.tenants.entry(name.into()).or_default().add(amount);
        }
        Ok(Reservation {
            budget: self.clone(),
            tenant: tenant.map(Into::into),
            amount,
            _slot: slot,
        })
    }

    fn memory_limit(&self) -> u64 {
        self.memory.limit_bytes().unwrap_or(u64::MAX)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut usage = self.budget.usage.lock();
        usage.total.subtract(self.amount);
        if let Some(name) = &self.tenant
            && let Some(own) = usage.tenants.get_mut(name)
        {
            own.subtract(self.amount);
            if own.bytes == 0 {
                usage.tenants.remove(name);
            }
        }
    }
}

impl Amount {
    fn add(&mut self, other: Amount) {
        self.requests += other.requests;
        self.bytes += other.bytes;
    }

    fn subtract(&mut self, other: Amount) {
        self.requests -= other.requests;
        self.bytes -= other.bytes;
    }
}

#[cfg(test)]
mod tests {
    use dunlin_connection::AdmissionLimits;

    use super::*;

    fn fill(budget: &Arc<Budget>, tenant: Option<&str>) -> Vec<Reservation> {
        std::iter::from_fn(|| budget.reserve_request(tenant, 0).ok()).collect()
    }

    #[test]
    fn requests_leave_connections_to_clients_and_tenants_to_others() {
        let admissions = Admissions::new(AdmissionLimits {
            connections: Some(80),
            ..AdmissionLimits::default()
        });
        let budget = Budget::new(Arc::default(), admissions.clone());
        let taken = [Some("a"), Some("b"), None].map(|tenant| fill(&budget, tenant));
        assert_eq!(taken.each_ref().map(Vec::len), [43, 22, 21]);
        let refusal = budget.reserve_request(None, 0).err();
        assert_eq!(refusal, Some(Shortage::Connections));
        assert_eq!(budget.unused_room(), 0);
        assert_eq!(admissions.connections(), 0);

        let listener = admissions.for_listener(None);
        let clients = [(); 11].map(|()| listener.admit(None).unwrap());
        assert!(clients[9].has_slot() && !clients[10].has_slot());
        drop((taken, clients));
        assert_eq!(budget.unused_room(), 70);
        assert_eq!(fill(&budget, None).len(), 32 + 70);
    }
}
