//! A server reports its own faults: its disk, its lost data, its missing address and its receivers.
