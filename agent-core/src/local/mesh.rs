//! The fields that only services in the service mesh, or of Consul after 1.8, have in their record. The core stores
//! them, sends them and compares them, but does not read them.

#[cfg(feature = "mesh")]
use crate::{api::CommandError, wire::msgpack::Reader};

/// Entries of a msgpack map, without its head. This type has no size without the feature `mesh`, so it costs a board
/// nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MeshFields<'a> {
    #[cfg(feature = "mesh")]
    entries: (usize, &'a [u8]),
    #[cfg(not(feature = "mesh"))]
    entries: core::marker::PhantomData<&'a [u8]>,
}

#[cfg(feature = "mesh")]
impl<'a> MeshFields<'a> {
    pub(crate) const NONE: Self = MeshFields { entries: (0, &[]) };

    /// Takes the entries of `map`. Other keys are refused, because they could be in the record twice.
    pub(crate) fn of(map: &'a [u8]) -> Result<Self, CommandError> {
        const KEYS: [&str; 8] =
            ["Kind", "Proxy", "Connect", "LocallyRegisteredAsSidecar", "AI", "Locality", "Ports", "SocketPath"];
        let read = || {
            let mut reader = Reader::new(map);
            let entries = (reader.map().ok()?, reader.rest());
            for _ in 0..entries.0 {
                reader.text().ok().filter(|key| KEYS.contains(key))?;
                reader.skip().ok()?;
            }
            reader.is_empty().then_some(MeshFields { entries })
        };
        read().ok_or(CommandError::invalid("not a map of the fields for the service mesh"))
    }

    /// The number of entries, and their bytes.
    pub(super) fn entries(self) -> (usize, &'a [u8]) {
        self.entries
    }
}

#[cfg(not(feature = "mesh"))]
impl<'a> MeshFields<'a> {
    pub(crate) const NONE: Self = MeshFields { entries: core::marker::PhantomData };

    /// The number of entries, and their bytes.
    pub(super) fn entries(self) -> (usize, &'a [u8]) {
        let core::marker::PhantomData = self.entries;
        (0, &[])
    }
}
