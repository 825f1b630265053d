//! Placeholders that only some templates have.

/// Additional placeholders for [`Template::parse_in`](super::Template::parse_in).
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope<'a> {
    pub(super) topic_filter: Option<&'a str>,
    pub(super) names: &'a [&'a str],
    pub(super) has_item: bool,
}

impl<'a> Scope<'a> {
    /// Adds `{1}`, `{2}` and so on for the `+` of a topic filter, and `{#}` for its `#`.
    #[must_use]
    pub fn with_filter(mut self, filter: &'a str) -> Self {
        self.topic_filter = Some(filter);
        self
    }

    /// Adds the plugin's own placeholders, for [`Input::with_named`](super::Input::with_named).
    #[must_use]
    pub fn with_names(mut self, names: &'a [&'a str]) -> Self {
        self.names = names;
        self
    }

    /// Adds `{item}`, `{index}` and `{key}`, for [`Input::for_item`](super::Input::for_item).
    #[must_use]
    pub fn with_item(mut self) -> Self {
        self.has_item = true;
        self
    }
}
