//! Circuit breakers for tenants, so that a tenant whose requests make a plugin fail doesn't pause
//! the plugin for other clients.
//!
//! A tenant gets its breaker with its first fault. If the plugin fails for everybody, a thousand
//! breakers would admit a thousand times as many calls as one, so the tenants also share a budget
//! of faults per second. The budget only stops tenants whose latest call has failed.
//!
//! Logins belong to no tenant, because anybody can claim its names. Five failing tenants can use up the budget. With
//! 1,000 tenants, a looping plugin costs 3 s at once, and then up to a third of a core.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::plugin::breaker::{Admission, BREAKER_LIFETIME_AFTER_LAST_FAULT, Breaker, BreakerState};

/// Maximum number of tenants with their own breaker. Further tenants share one.
const MAX_TENANTS: usize = 4_096;

/// Name of the breaker that tenants beyond `MAX_TENANTS` share. No tenant can have this name.
const OTHER_TENANTS: &str = "(others)";

/// Number of faults that all tenants together may cause in one `WINDOW`.
const FAULT_BUDGET: u32 = 50;

/// Maximum part of `FAULT_BUDGET` that is charged to one tenant, so that no tenant can use it up.
const MAX_BUDGET_FAULTS_PER_TENANT: u32 = 10;

/// Time after which the fault budget is renewed.
const WINDOW: Duration = Duration::from_secs(1);

/// Circuit breakers of the tenants for which a plugin has recently failed.
#[derive(Default)]
pub(crate) struct TenantBreakers {
    /// Whether `tenants` has entries. Keeps calls lock-free while the plugin works.
    is_in_use: AtomicBool,
    tenants: Mutex<Tenants>,
}

/// Consequences of a plugin fault for a tenant, which the caller logs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TenantFault {
    /// Length of the pause, if the fault has opened the tenant's breaker.
    pub(crate) pause: Option<Duration>,
    /// Whether the fault has used up the budget of all tenants.
    pub(crate) exhausts_budget: bool,
}

#[derive(Default)]
struct Tenants {
    by_name: BTreeMap<String, Tenant>,
    /// End of the current window. `None` before the first fault.
    window_end: Option<Instant>,
    /// Number of plugin faults that count against `FAULT_BUDGET`, the limit for all tenants
    /// together, in the current one-second window.
    charged_faults: u32,
}

struct Tenant {
    breaker: Breaker,
    expires_at: Instant,
    /// Number of this tenant's plugin faults in the current one-second window that count against
    /// `FAULT_BUDGET`, the limit for all tenants together. Faults beyond
    /// `MAX_BUDGET_FAULTS_PER_TENANT` are not counted.
    charged_faults: u32,
    /// Whether the tenant's latest call has failed.
    is_failing: bool,
    /// Whether a call of the tenant was refused since its last successful one, because the fault
    /// budget was used up.
    was_stopped: bool,
}

impl TenantBreakers {
    /// Admits a call for a tenant, or returns `None` if the call must fail immediately.
    pub(crate) fn admit(&self, name: &str, now: Instant) -> Option<Admission> {
        if !self.is_in_use.load(Relaxed) {
            return Some(Admission::Ordinary);
        }
        let mut tenants = self.tenants.lock();
        tenants.advance(now);
        if tenants.by_name.is_empty() {
            self.is_in_use.store(false, Relaxed);
        }
        let is_exhausted = tenants.charged_faults >= FAULT_BUDGET;
        let Some(tenant) = tenants.find(name) else {
            return Some(Admission::Ordinary);
        };
        // Checks the fault budget before the breaker, so that a call that the budget refuses
        // doesn't use up the breaker's probe.
        if is_exhausted && tenant.is_failing {
            tenant.was_stopped = true;
            return None;
        }
        tenant.breaker.admit(now)
    }

    pub(crate) fn record_success(&self, name: &str, admission: Admission) {
        if self.is_in_use.load(Relaxed)
            && let Some(tenant) = self.tenants.lock().find(name)
        {
            tenant.is_failing = false;
            tenant.was_stopped = false;
            tenant.breaker.record_success(admission);
        }
    }

    /// Records a failed plugin call of a tenant. If `admission` is `None`, a client's own circuit
    /// breaker handles the fault. It then doesn't count for the tenant's breaker, but only against
    /// `FAULT_BUDGET`, the limit of faults per second for all tenants together.
    pub(crate) fn record_failure(
        &self,
        name: &str,
        admission: Option<Admission>,
        now: Instant,
    ) -> TenantFault {
        let mut tenants = self.tenants.lock();
        tenants.advance(now);
        self.is_in_use.store(true, Relaxed);
        let key = tenants.breaker_name_for_tenant(name).to_owned();
        let tenant = tenants.by_name.entry(key).or_insert_with(|| Tenant {
            breaker: Breaker::default(),
            expires_at: now,
            charged_faults: 0,
            is_failing: false,
            was_stopped: false,
        });
        tenant.expires_at = now + BREAKER_LIFETIME_AFTER_LAST_FAULT;
        tenant.is_failing = true;
        let pause = admission.and_then(|admission| tenant.breaker.record_failure(admission, now));
        let is_charged = tenant.charged_faults < MAX_BUDGET_FAULTS_PER_TENANT;
        if is_charged {
            tenant.charged_faults += 1;
            tenants.charged_faults += 1;
        }
        TenantFault {
            pause,
            exhausts_budget: is_charged && tenants.charged_faults == FAULT_BUDGET,
        }
    }

    /// Returns the tenants for which the plugin is paused, sorted by name.
    pub(crate) fn paused(&self, now: Instant) -> Vec<(String, BreakerState)> {
        let mut tenants = self.tenants.lock();
        tenants.advance(now);
        let paused = tenants.by_name.iter().filter_map(|(name, tenant)| {
            let state = match tenant.breaker.state() {
                BreakerState::Closed if tenant.was_stopped => BreakerState::Open,
                BreakerState::Closed => return None,
                state => state,
            };
            Some((name.clone(), state))
        });
        paused.collect()
    }
}

impl Tenants {
    /// Renews the budget and removes expired breakers if the current window has ended.
    fn advance(&mut self, now: Instant) {
        if self.window_end.is_some_and(|end| now < end) {
            return;
        }
        self.window_end = Some(now + WINDOW);
        self.charged_faults = 0;
        self.by_name.retain(|_, tenant| {
            tenant.charged_faults = 0;
            now < tenant.expires_at
        });
    }

    /// Returns the name of the breaker that is responsible for a tenant.
    fn breaker_name_for_tenant<'n>(&self, name: &'n str) -> &'n str {
        if self.by_name.len() < MAX_TENANTS || self.by_name.contains_key(name) {
            name
        } else {
            OTHER_TENANTS
        }
    }

    fn find(&mut self, name: &str) -> Option<&mut Tenant> {
        let key = self.breaker_name_for_tenant(name);
        self.by_name.get_mut(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn fail(breakers: &TenantBreakers, name: &str, now: Instant) -> TenantFault {
        let admission = breakers.admit(name, now).expect("not paused");
        breakers.record_failure(name, Some(admission), now)
    }

    fn succeed(breakers: &TenantBreakers, name: &str, now: Instant) {
        let admission = breakers.admit(name, now).expect("not paused");
        breakers.record_success(name, admission);
    }

    #[test]
    fn only_the_failing_tenant_is_paused() {
        let breakers = TenantBreakers::default();
        let now = Instant::now();
        for _ in 0..4 {
            assert_eq!(fail(&breakers, "acme", now).pause, None);
            succeed(&breakers, "zenith", now);
        }
        assert_eq!(fail(&breakers, "acme", now).pause, Some(SECOND));
        assert_eq!(breakers.admit("acme", now), None);
        succeed(&breakers, "zenith", now);
        assert_eq!(breakers.paused(now), [("acme".into(), BreakerState::Open)]);

        succeed(&breakers, "acme", now + SECOND);
        assert!(breakers.paused(now + SECOND).is_empty());
    }

    #[test]
    fn one_tenant_cannot_use_up_the_budget() {
        let breakers = TenantBreakers::default();
        let now = Instant::now();
        for _ in 0..10 * FAULT_BUDGET {
            let fault = breakers.record_failure("acme", None, now);
            assert_eq!(fault, TenantFault::default());
        }
        fail(&breakers, "zenith", now);
        succeed(&breakers, "zenith", now);
    }

    #[test]
    fn the_budget_only_stops_tenants_whose_latest_call_failed() {
        let breakers = TenantBreakers::default();
        let now = Instant::now();
        fail(&breakers, "recovered", now);
        succeed(&breakers, "recovered", now);
        for number in 2..=FAULT_BUDGET {
            let fault = fail(&breakers, &number.to_string(), now);
            assert_eq!(fault.exhausts_budget, number == FAULT_BUDGET);
        }
        succeed(&breakers, "recovered", now);
        succeed(&breakers, "healthy", now);
        assert_eq!(breakers.admit("2", now), None);
        assert_eq!(breakers.paused(now), [("2".into(), BreakerState::Open)]);

        succeed(&breakers, "2", now + WINDOW);
        assert!(breakers.paused(now + WINDOW).is_empty());
    }

    #[test]
    fn a_plugin_that_fails_for_a_thousand_tenants_is_rarely_called() {
        let breakers = TenantBreakers::default();
        let start = Instant::now();
        let names: Vec<_> = (0..1_000).map(|number| number.to_string()).collect();
        let mut calls = 0;
        for tenth in 0..100 {
            let now = start + SECOND / 10 * tenth;
            for name in &names {
                if let Some(admission) = breakers.admit(name, now) {
                    breakers.record_failure(name, Some(admission), now);
                    calls += 1;
                }
            }
        }
        assert!(calls <= 1_000 + 10 * FAULT_BUDGET, "{calls}");

        // Successful calls cost no budget, so all tenants recover at once.
        for name in &names {
            succeed(&breakers, name, start + 20 * SECOND);
        }
    }

    #[test]
    fn breakers_are_bounded_and_expire() {
        let breakers = TenantBreakers::default();
        let now = Instant::now();
        for number in 0..MAX_TENANTS + 10 {
            breakers.record_failure(&number.to_string(), Some(Admission::Ordinary), now);
        }
        assert_eq!(breakers.tenants.lock().by_name.len(), MAX_TENANTS + 1);
        assert_eq!(
            breakers.paused(now),
            [(OTHER_TENANTS.into(), BreakerState::Open)]
        );
        assert_eq!(breakers.admit("one-more", now), None);

        assert!(
            breakers
                .paused(now + BREAKER_LIFETIME_AFTER_LAST_FAULT)
                .is_empty()
        );
        succeed(
            &breakers,
            "one-more",
            now + BREAKER_LIFETIME_AFTER_LAST_FAULT,
        );
        assert!(!breakers.is_in_use.load(Relaxed));
    }
}
