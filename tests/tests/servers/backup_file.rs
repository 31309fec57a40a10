//! `lictor backup FILE` writes one file, which `setup -restore` reads as it is.
