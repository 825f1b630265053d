//! Decides whether an auth plugin or its service is unavailable for most logins.
//!
//! Each login that the plugin can't check joins a list, and each answer of the service removes one. So the list only
//! lasts while failures outnumber answers, at any rate of logins. It is an outage once it is long and old enough.
//!
//! Odd input can make a service fail too. The retries of one client therefore count once, unless the service can't be
//! reached at all. Credentials that fail while the service answers others don't count.
//!
//! An outage only raises an alarm. Unlike a circuit breaker, it stops no calls.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// Minimum number by which failures outnumber answers in an outage.
const MIN_FAILURES: usize = 3;

/// Maximum number of remembered failures. This many answers end any outage.
const MAX_FAILURES: usize = 64;

/// Minimum time from the first failure to the latest. Many logins can fail in one short interruption.
const MIN_DURATION: Duration = Duration::from_secs(5);

/// Time after the last failure at which an outage ends, if the service has answered since.
const RECOVERY_TIME: Duration = Duration::from_secs(15);

/// Time after which a failure or an answer no longer says anything about the service.
const MAX_AGE: Duration = Duration::from_secs(300);

/// Client that tries to log in.
#[derive(Clone, Copy)]
pub(crate) struct Applicant {
    /// Hash of the client ID.
    pub(crate) id: u64,
    /// Hash of the user name, password and IP address, which stay the same if the client ID changes.
    pub(crate) credentials: u64,
}

/// What a login shows about the availability of a plugin.
pub(crate) enum Evidence {
    /// The plugin has judged the login, with its service if it has one.
    Answered,
    /// The plugin could not judge the login, perhaps because of the client's input. Contains the cause.
    Failed(String),
    /// The plugin could not reach its service. Contains the cause.
    Unreachable(String),
}

/// Recent availability of one auth plugin.
#[derive(Default)]
pub(crate) struct Outages {
    failures: Option<Failures>,
    /// Credentials that have failed while the service answered others.
    odd_credentials: Option<u64>,
    last_answer: Option<Instant>,
}

/// Failures since the last time at which answers had caught up with them.
struct Failures {
    first: Instant,
    last: Instant,
    /// Clients whose failures no answer has offset, oldest first. At most [`MAX_FAILURES`].
    clients: VecDeque<Applicant>,
    cause: String,
    is_outage: bool,
    has_later_answer: bool,
}

impl Outages {
    pub(crate) fn record(&mut self, client: Applicant, evidence: Evidence, now: Instant) {
        self.failures.take_if(|failures| failures.have_ended(now));
        match evidence {
            Evidence::Answered => self.record_answer(client, now),
            Evidence::Failed(cause) => self.record_failure(client, cause, false, now),
            Evidence::Unreachable(cause) => self.record_failure(client, cause, true, now),
        }
    }

    /// Returns the cause of the latest failure, if there is an outage.
    pub(crate) fn cause(&self, now: Instant) -> Option<&str> {
        let failures = self.failures.as_ref()?;
        let is_current = failures.is_outage && !failures.have_ended(now);
        is_current.then_some(failures.cause.as_str())
    }

    fn record_answer(&mut self, client: Applicant, now: Instant) {
        self.last_answer = Some(now);
        self.odd_credentials
            .take_if(|odd| *odd == client.credentials);
        let Some(failures) = &mut self.failures else {
            return;
        };
        let shared = failures.shared_credentials();
        if shared.is_some_and(|shared| shared != client.credentials) {
            self.odd_credentials = shared;
            failures.clients.clear();
        }
        failures.clients.pop_front();
        failures.has_later_answer = true;
    }

    fn record_failure(
        &mut self,
        client: Applicant,
        cause: String,
        is_unreachable: bool,
        now: Instant,
    ) {
        let answers_others = self.last_answer.is_some_and(|at| now - at < MAX_AGE);
        if answers_others && self.odd_credentials == Some(client.credentials) {
            return;
        }
        let failures = self.failures.get_or_insert_with(|| Failures {
            first: now,
            last: now,
            clients: VecDeque::new(),
            cause: String::new(),
            is_outage: false,
            has_later_answer: false,
        });
        let clients = &mut failures.clients;
        let is_retry = clients.back().is_some_and(|last| last.id == client.id);
        if is_unreachable || !is_retry {
            if clients.len() == MAX_FAILURES {
                clients.pop_front();
            }
            clients.push_back(client);
        }
        if clients.len() >= MIN_FAILURES && now - failures.first >= MIN_DURATION {
            failures.is_outage = true;
        }
        failures.last = now;
        failures.cause = cause;
        failures.has_later_answer = false;
    }
}

impl Failures {
    fn have_ended(&self, now: Instant) -> bool {
        let limit = if self.has_later_answer {
            RECOVERY_TIME
        } else {
            MAX_AGE
        };
        self.clients.is_empty() || now - self.last >= limit
    }

    /// Returns the credentials of the failed logins, if all have the same.
    fn shared_credentials(&self) -> Option<u64> {
        let first = self.clients.front()?.credentials;
        let is_shared = self
            .clients
            .iter()
            .all(|client| client.credentials == first);
        is_shared.then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Logins that follow each other at a fixed interval.
    struct Logins {
        outages: Outages,
        interval: Duration,
        now: Instant,
    }

    impl Logins {
        fn every(interval: Duration) -> Self {
            Logins {
                outages: Outages::default(),
                interval,
                now: Instant::now(),
            }
        }

        /// Records a login, and returns whether there is an outage.
        fn record(&mut self, id: u64, credentials: u64, evidence: Evidence) -> bool {
            self.now += self.interval;
            self.outages
                .record(Applicant { id, credentials }, evidence, self.now);
            self.outages.cause(self.now).is_some()
        }

        fn fail(&mut self, id: u64, credentials: u64) -> bool {
            self.record(id, credentials, Evidence::Failed("status 500".into()))
        }

        fn answer(&mut self, client: u64) -> bool {
            self.record(client, client, Evidence::Answered)
        }

        fn cause_after(&self, time: Duration) -> Option<&str> {
            self.outages.cause(self.now + time)
        }
    }

    #[test]
    fn the_third_of_rare_logins_shows_an_outage_despite_earlier_answers() {
        let mut logins = Logins::every(10 * SECOND);
        for client in 0..1000 {
            logins.answer(client);
        }
        assert_eq!([1, 2, 3].map(|id| logins.fail(id, 7)), [false, false, true]);
        assert_eq!(logins.cause_after(Duration::ZERO), Some("status 500"));
    }

    #[test]
    fn a_short_interruption_is_no_outage() {
        let mut logins = Logins::every(SECOND / 1000);
        for _ in 0..10 {
            assert!(!(0..2000).any(|client| logins.fail(client, client)));
            assert!(!(0..2000).any(|client| logins.answer(client)));
        }
    }

    #[test]
    fn failures_must_outnumber_answers() {
        for (failures, answers, expected) in [(2, 1, true), (1, 1, false), (2, 3, false)] {
            let mut logins = Logins::every(SECOND / 10);
            for round in 0..100 {
                for client in 0..failures {
                    logins.fail(client, 1000 + 2 * round + client);
                }
                for client in 0..answers {
                    logins.answer(client);
                }
                if round >= 30 {
                    assert_eq!(logins.cause_after(Duration::ZERO).is_some(), expected);
                }
            }
        }
    }

    #[test]
    fn one_client_only_shows_an_outage_if_the_service_is_unreachable() {
        let mut logins = Logins::every(10 * SECOND);
        assert!(!(0..100).any(|token| logins.fail(1, token)));

        let mut logins = Logins::every(10 * SECOND);
        let mut refuse = || logins.record(1, 1, Evidence::Unreachable("refused".into()));
        assert_eq!([refuse(), refuse(), refuse()], [false, false, true]);
    }

    #[test]
    fn credentials_that_fail_alone_do_not_count_until_they_work() {
        let mut logins = Logins::every(SECOND);
        logins.fail(0, 7);
        for _ in 0..10 {
            assert!(!logins.answer(1));
            assert!(!(0..100).any(|id| logins.fail(id, 7)));
        }
        logins.answer(7);
        assert!((0..10).any(|id| logins.fail(id, 7)));
    }

    #[test]
    fn an_outage_ends_soon_after_an_answer_and_later_without_logins() {
        let mut logins = Logins::every(SECOND);
        for client in 0..1000 {
            logins.fail(client, client);
        }
        assert!(logins.cause_after(RECOVERY_TIME).is_some());
        assert_eq!(logins.cause_after(MAX_AGE), None);
        assert!(logins.answer(1));
        assert_eq!(logins.cause_after(RECOVERY_TIME), None);

        logins.now += RECOVERY_TIME;
        assert!(!logins.fail(1, 1), "the earlier failures are forgotten");
    }
}
