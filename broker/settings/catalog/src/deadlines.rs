//! Index of the dates at which users expire and overlaps of passwords end.

use dunlin_entries::{Changes, Entries};

use crate::catalog::{Catalog, OLD_PASSWORD, PROFILE};
use crate::profiles::{Overlap, Profile};

/// Length of the date and the separator at the start of a key.
const DATE_BYTES: usize = 17;

/// Dates of one catalog, with the names of their users. Dates stay after they have passed, because the system clock may
/// be set back.
#[derive(Default)]
pub(crate) struct Deadlines {
    /// Date up to which the deadlines are in effect.
    date_ms: u64,
    expiries: Index,
    overlaps: Index,
    /// Ends of the passwords that end before the other earlier passwords of their users.
    early_ends: Index,
}

/// Keys `DATE/NAME`, with the date in 16 hexadecimal digits. Takes half the memory of a `BTreeSet`.
#[derive(Default)]
struct Index(Entries);

impl Deadlines {
    /// Replaces the deadlines of `older` with those of `catalog`.
    pub fn update(&mut self, catalog: &Catalog, older: &Catalog) {
        let expiry = |stored: &str| Vec::from_iter(Profile::read(Some(stored)).expires_at);
        self.expiries.update(PROFILE, expiry, catalog, older);
        let end = |stored: &str| Vec::from_iter(Overlap::parse(stored).map(|overlap| overlap.end));
        self.overlaps.update(OLD_PASSWORD, end, catalog, older);
        self.early_ends
            .update(OLD_PASSWORD, early_ends, catalog, older);
    }

    pub fn is_empty(&self) -> bool {
        self.expiries.0.is_empty() && self.overlaps.0.is_empty()
    }

    /// Returns the users whose deadlines the clock has crossed since the last [`advance`](Self::advance), in either
    /// direction.
    pub fn crossed(&self, now_ms: u64) -> impl Iterator<Item = &str> {
        let earlier = self.date_ms.min(now_ms);
        let later = self.date_ms.max(now_ms);
        let indexes = [&self.expiries, &self.overlaps, &self.early_ends].into_iter();
        indexes.flat_map(move |index| index.names(index.count(earlier), index.count(later)))
    }

    /// Notes that the deadlines up to this date are in effect.
    pub fn advance(&mut self, now_ms: u64) {
        self.date_ms = now_ms;
    }

    /// Returns the first deadline that is not in effect yet.
    pub fn next_date(&self) -> Option<u64> {
        let indexes = [&self.expiries, &self.overlaps, &self.early_ends].into_iter();
        let dates = indexes.filter_map(|index| index.date_at(index.count(self.date_ms)));
        dates.min()
    }

    /// Returns the users whose overlaps have ended at or before this date.
    pub fn overlaps_until(&self, date_ms: u64) -> impl Iterator<Item = &str> {
        self.overlaps.names(0, self.overlaps.count(date_ms))
    }
}

impl Index {
    fn update(
        &mut self,
        prefix: &str,
        dates_of: impl Fn(&str) -> Vec<u64>,
        catalog: &Catalog,
        older: &Catalog,
    ) {
        let mut changes = Changes::new();
        let all = catalog.entries.changes_since(&older.entries);
        // The keys are sorted, and the numerous `user/` come last.
        for (key, value) in all.take_while(|(key, _)| *key < prefix || key.starts_with(prefix)) {
            let Some(name) = key.strip_prefix(prefix) else {
                continue;
            };
            let before = older.entries.get(key).map(&dates_of).unwrap_or_default();
            let after = if value.is_empty() {
                Vec::new()
            } else {
                dates_of(value)
            };
            if before == after {
                continue;
            }
            let key_at = |date: u64| format!("{date:016x}/{name}");
            changes.extend(before.into_iter().map(|date| (key_at(date), String::new())));
            changes.extend(after.into_iter().map(|date| (key_at(date), "1".to_owned())));
        }
        self.0.extend(changes);
    }

    /// Returns the number of deadlines at or before a date.
    fn count(&self, date_ms: u64) -> usize {
        // `0` is the character after `/`.
        self.0.position(&format!("{date_ms:016x}0"))
    }

    fn names(&self, start: usize, end: usize) -> impl Iterator<Item = &str> {
        self.0.range(start..end).map(|(key, _)| &key[DATE_BYTES..])
    }

    fn date_at(&self, position: usize) -> Option<u64> {
        let (key, _) = self.0.range(position..self.0.len()).next()?;
        u64::from_str_radix(&key[..DATE_BYTES - 1], 16).ok()
    }
}

fn early_ends(stored: &str) -> Vec<u64> {
    let Some(overlap) = Overlap::parse(stored) else {
        return Vec::new();
    };
    let ends = overlap.passwords().map(|old| old.until);
    ends.filter(|end| (1..overlap.end).contains(end)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_follows_the_catalog_and_the_clock() {
        let mut first = Catalog::default();
        first.entries.extend([
            ("profile/ada", ",,30"),
            ("profile/bob", "1,1,\tsite=7"),
            ("profile/eve", ",,10"),
            ("old-password/bob", "20\t20,HASH"),
        ]);
        let mut deadlines = Deadlines::default();
        deadlines.update(&first, &Catalog::default());
        assert_eq!(deadlines.next_date(), Some(10));
        assert_eq!(deadlines.crossed(9).count(), 0);
        assert_eq!(Vec::from_iter(deadlines.crossed(20)), ["eve", "bob"]);

        deadlines.advance(20);
        assert_eq!(deadlines.next_date(), Some(30));
        assert_eq!(Vec::from_iter(deadlines.crossed(u64::MAX)), ["ada"]);
        assert_eq!(Vec::from_iter(deadlines.crossed(19)), ["bob"]);
        assert_eq!(deadlines.overlaps_until(19).count(), 0);
        assert_eq!(Vec::from_iter(deadlines.overlaps_until(20)), ["bob"]);

        let mut second = first.next();
        second.entries.set("profile/ada", ",,40");
        deadlines.update(&second, &first);
        assert_eq!(deadlines.next_date(), Some(40));
        deadlines.update(&Catalog::default(), &second);
        assert!(deadlines.is_empty());
    }
}
