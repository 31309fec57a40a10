//! Replaces `extra_meta.rs` in builds without the feature `watch`. Such builds take no OTA updates.

#[derive(Clone, Copy)]
pub(super) struct ExtraMeta;

impl ExtraMeta {
    pub const NONE: Self = ExtraMeta;

    pub fn with<'a>(&self, base: &'a [(&'a str, &'a str)]) -> Merged<'a> {
        Merged(base)
    }
}

pub(super) struct Merged<'a>(&'a [(&'a str, &'a str)]);

impl<'a> core::ops::Deref for Merged<'a> {
    type Target = [(&'a str, &'a str)];

    fn deref(&self) -> &Self::Target {
        self.0
    }
}
