//! Sharing of texts that many sessions have in common, such as the name of a listener.

use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum number of texts in [`RecentTexts`].
const MAX_TEXTS: usize = 8;

/// Texts that were added last. Unlike a set of all texts, it doesn't grow if each session has its own.
#[derive(Debug, Default)]
pub struct RecentTexts(VecDeque<Arc<str>>);

impl RecentTexts {
    /// Returns a recent text that equals `text`. If there is none, adds and returns a copy.
    pub fn share(&mut self, text: &str) -> Arc<str> {
        if let Some(known) = self.0.iter().find(|known| ***known == *text) {
            return known.clone();
        }
        let copy = Arc::<str>::from(text);
        self.0.truncate(MAX_TEXTS - 1);
        self.0.push_front(copy.clone());
        copy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_texts_are_shared_until_others_replace_them() {
        let mut texts = RecentTexts::default();
        let first = texts.share("a");
        assert_eq!(&*texts.share("b"), "b");
        assert!(Arc::ptr_eq(&first, &texts.share("a")));
        for number in 0..MAX_TEXTS {
            texts.share(&number.to_string());
        }
        assert_eq!(texts.0.len(), MAX_TEXTS);
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
