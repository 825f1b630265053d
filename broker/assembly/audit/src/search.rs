//! Finds a page of audit entries, with one file in memory at a time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use dunlin_api::audit::{AuditEntry, AuditPage};

use crate::segment::Segment;

/// Conditions that all entries of a page meet.
#[derive(Default)]
pub struct Search {
    pub limit: usize,
    /// Time and ID of the last entry of the previous page.
    pub before: Option<(u64, String)>,
    pub since: Option<u64>,
    pub until: Option<u64>,
    /// Name of the caller, in lower case.
    pub caller: Option<String>,
    /// Name of the caller's tenant, in lower case.
    pub tenant: Option<String>,
    /// Tenant to which the reader is limited. Its case matters, because `acme` and `Acme` are two tenants.
    pub own_tenant: Option<String>,
    pub kind: Option<String>,
    /// Text to look for, in lower case.
    pub text: Option<String>,
}

/// Parses the value of `next` on a page.
pub fn parse_cursor(text: &str) -> Option<(u64, String)> {
    let (at, id) = text.split_once('-')?;
    Some((at.parse().ok()?, id.to_owned()))
}

impl Search {
    /// Returns the newest matching entries.
    pub fn run(&self, mut segments: Vec<Segment>) -> io::Result<AuditPage> {
        segments.retain(|segment| self.overlaps(segment.oldest_at, segment.newest_at));
        segments.sort_by_key(|segment| Reverse(segment.newest_at));
        // One entry more than the limit shows that another page follows.
        let mut found: BTreeMap<(u64, String), AuditEntry> = BTreeMap::new();
        for segment in segments {
            let is_older = found
                .keys()
                .next()
                .is_some_and(|(at, _)| segment.newest_at < *at);
            if is_older && found.len() > self.limit {
                break;
            }
            for entry in segment
                .entries()?
                .into_iter()
                .filter(|entry| self.matches(entry))
            {
                found.insert((entry.at, entry.id.clone()), entry);
                if found.len() > self.limit + 1 {
                    found.pop_first();
                }
            }
        }
        let has_more = found.len() > self.limit;
        let entries = Vec::from_iter(found.into_values().rev().take(self.limit));
        let next = entries
            .last()
            .filter(|_| has_more)
            .map(|last| format!("{}-{}", last.at, last.id));
        Ok(AuditPage {
            entries,
            next,
            missing: Vec::new(),
        })
    }

    fn overlaps(&self, oldest_at: u64, newest_at: u64) -> bool {
        self.since.is_none_or(|since| since <= newest_at)
            && self.until.is_none_or(|until| oldest_at <= until)
            && self.before.as_ref().is_none_or(|(at, _)| oldest_at <= *at)
    }

    fn matches(&self, entry: &AuditEntry) -> bool {
        self.overlaps(entry.at, entry.at)
            && self
                .before
                .as_ref()
                .is_none_or(|(at, id)| (entry.at, &entry.id) < (*at, id))
            && has_name(entry.caller.as_deref(), self.caller.as_deref())
            && has_name(entry.tenant.as_deref(), self.tenant.as_deref())
            && (self.own_tenant.is_none() || self.own_tenant == entry.tenant)
            && self.kind.as_ref().is_none_or(|kind| *kind == entry.kind)
            && self
                .text
                .as_deref()
                .is_none_or(|text| contains(entry, text))
    }
}

fn has_name(field: Option<&str>, wanted: Option<&str>) -> bool {
    wanted.is_none_or(|wanted| field.is_some_and(|name| name.to_lowercase() == wanted))
}

fn contains(entry: &AuditEntry, text: &str) -> bool {
    let optional = [&entry.details, &entry.caller, &entry.address]
        .into_iter()
        .flatten();
    let mut fields = optional.chain([&entry.request, &entry.node]);
    fields.any(|field| field.to_lowercase().contains(text))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_log::MemoryDisk;

    use super::super::budget::Budget;
    use super::super::entry::format_id;
    use super::super::store::Store;
    use super::*;

    #[test]
    fn filters_ignore_case_but_the_limit_to_a_tenant_does_not() {
        let entry = AuditEntry {
            caller: Some("Åsa".into()),
            tenant: Some("Acme".into()),
            ..AuditEntry::default()
        };
        let finds = |caller: &str, own_tenant: Option<&str>| {
            let search = Search {
                caller: Some(caller.into()),
                tenant: Some("acme".into()),
                own_tenant: own_tenant.map(Into::into),
                ..Search::default()
            };
            search.matches(&entry)
        };
        assert!(finds("åsa", None));
        assert!(!finds("ås", None));
        assert!(finds("åsa", Some("Acme")));
        assert!(!finds("åsa", Some("acme")));
    }

    #[test]
    fn pages_equal_a_sorted_list_although_the_clock_jumps() {
        let mut all = Vec::from_iter((1..=150).map(|sequence| AuditEntry {
            id: format_id(1, sequence),
            at: sequence % 70 / 3,
            ..AuditEntry::default()
        }));
        let mut store = Store::open(Arc::new(MemoryDisk::default()), Arc::default()).unwrap();
        store.append(Budget::Changes, &all, 80 << 10).unwrap();
        let mut search = Search {
            limit: 7,
            since: Some(2),
            until: Some(20),
            ..Search::default()
        };
        let mut found = Vec::new();
        loop {
            let page = search.run(store.segments()).unwrap();
            found.extend(page.entries);
            let Some(next) = page.next else { break };
            search.before = parse_cursor(&next);
        }
        all.retain(|entry| (2..=20).contains(&entry.at));
        all.sort_by_key(|entry| Reverse((entry.at, entry.id.clone())));
        assert_eq!(found, all);
    }
}
