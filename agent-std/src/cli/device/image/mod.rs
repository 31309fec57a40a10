//! Images with the settings or credentials of a board, and the files and answers that they are made from.

pub(crate) mod credentials;
pub(crate) mod decode;
pub(crate) mod dialog;
pub(crate) mod node_meta;
pub(crate) mod registrations;
pub(crate) mod rules;
pub(crate) mod settings;
pub(crate) mod site;
pub(crate) mod table;
