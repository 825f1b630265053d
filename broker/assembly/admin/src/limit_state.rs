//! Limits of this node and their use.

use dunlin_process::usage::resident_memory_bytes;

use crate::context::Admin;

/// Effective value of a key under `limits`, and how much of it is used.
pub struct LimitUse {
    pub key: &'static str,
    pub limit: u64,
    pub used: u64,
}

/// Returns the limits for connections, sessions, retained messages and memory. Unlimited resources are left out.
pub fn all(admin: &Admin) -> Vec<LimitUse> {
    let router = &admin.router;
    let limits = admin.config.effective_limits();
    let (retained, retained_bytes) = router.retained_count_and_bytes();
    let uses = [
        (
            "connections",
            limits.connections.map(u64::from),
            admin.admissions.connections().into(),
        ),
        (
            "sessions",
            limits.sessions.map(u64::from),
            router.total_sessions() as u64,
        ),
        (
            "retained_messages",
            limits.retained_messages.map(u64::from),
            retained as u64,
        ),
        (
            "retained_bytes",
            limits.retained_bytes.map(|size| size.0),
            retained_bytes as u64,
        ),
        (
            "memory",
            limits.memory_bytes,
            resident_memory_bytes().unwrap_or_default(),
        ),
    ];
    let limited = uses
        .into_iter()
        .filter_map(|(key, limit, used)| limit.map(|limit| LimitUse { key, limit, used }));
    limited.collect()
}
