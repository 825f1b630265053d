//! Recently read pages, which all readers of streams and all declared queues share.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use dunlin_journal::Page;
use dunlin_session::Message;
use parking_lot::Mutex;

/// Messages of a page, with `None` for each damaged one.
pub(crate) type PageContent = Arc<[Option<Message>]>;

/// Cache that drops the least recently used pages. No other lock is taken while the cache is locked.
#[derive(Default)]
pub(crate) struct PageCache(Mutex<Pages>);

#[derive(Default)]
struct Pages {
    /// Each page with the number of its last use. Bounded by `max_bytes`, or by one larger page.
    content: HashMap<Page, (u64, PageContent)>,
    by_use: BTreeMap<u64, Page>,
    last_use: u64,
    /// Value of `last_use` at the previous [`PageCache::drop_unused`].
    checked_use: u64,
    bytes: usize,
    max_bytes: usize,
}

impl PageCache {
    pub fn set_max_bytes(&self, bytes: usize) {
        self.0.lock().max_bytes = bytes;
    }

    pub fn get(&self, page: &Page) -> Option<PageContent> {
        let pages = &mut *self.0.lock();
        let (used, content) = pages.content.get_mut(page)?;
        pages.by_use.remove(used);
        pages.last_use += 1;
        *used = pages.last_use;
        pages.by_use.insert(*used, page.clone());
        Some(content.clone())
    }

    /// Adds a page, unless it is damaged: a repair may still restore its messages.
    pub fn insert(&self, page: &Page, content: &PageContent) {
        if content.iter().any(Option::is_none) {
            return;
        }
        let pages = &mut *self.0.lock();
        pages.remove(page);
        pages.bytes += page.memory_bytes as usize;
        while pages.bytes > pages.max_bytes
            && let Some((_, oldest)) = pages.by_use.pop_first()
        {
            pages.remove(&oldest);
        }
        pages.last_use += 1;
        pages.by_use.insert(pages.last_use, page.clone());
        pages
            .content
            .insert(page.clone(), (pages.last_use, content.clone()));
    }

    pub fn remove(&self, page: &Page) {
        self.0.lock().remove(page);
    }

    /// Drops the pages that were not used since the previous call.
    pub fn drop_unused(&self) {
        let pages = &mut *self.0.lock();
        let recent = pages.by_use.split_off(&(pages.checked_use + 1));
        for page in std::mem::replace(&mut pages.by_use, recent).into_values() {
            pages.remove(&page);
        }
        pages.checked_use = pages.last_use;
    }
}

impl Pages {
    fn remove(&mut self, page: &Page) {
        if let Some((page, (used, _))) = self.content.remove_entry(page) {
            self.by_use.remove(&used);
            self.bytes -= page.memory_bytes as usize;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(file: u64) -> Page {
        Page {
            file,
            offset: 0,
            length: 1,
            messages: 1,
            memory_bytes: 100,
            file_bytes: 100,
            accepted_ms: 0,
            expires: Page::NEVER,
            details: None,
        }
    }

    #[test]
    fn the_least_recently_used_pages_leave_first() {
        let cache = PageCache::default();
        cache.set_max_bytes(250);
        let cached = || Vec::from_iter(cache.0.lock().by_use.values().map(|page| page.file));
        cache.insert(&page(1), &PageContent::default());
        cache.insert(&page(2), &PageContent::default());
        assert!(cache.get(&page(1)).is_some());
        cache.insert(&page(3), &PageContent::default());
        cache.insert(&page(4), &Arc::from([None]));
        assert_eq!(cached(), [1, 3]);

        cache.drop_unused();
        assert!(cache.get(&page(1)).is_some());
        cache.drop_unused();
        assert_eq!(cached(), [1]);
        assert_eq!(cache.0.lock().bytes, 100);
    }
}
