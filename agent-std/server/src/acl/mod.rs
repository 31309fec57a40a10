//! ACLs as servers manage them: tokens in the store, logins, and rules in the old form.

mod at_site;
pub mod bind;
pub mod jwt;
pub mod legacy;
pub mod names;
mod new_tokens;
pub mod published_keys;
pub mod tokens;
