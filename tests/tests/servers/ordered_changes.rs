//! What the user has ordered is no problem: a retired service, a restart, a removal.
