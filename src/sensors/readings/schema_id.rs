//! How a registry names a schema.

use std::fmt;

use crate::scalar::Uuid;

/// The id of a schema in a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Number(u32),
    /// A global id of Apicurio Registry.
    Global(u64),
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Global(id) => id.fmt(f),
            Self::Guid(id) => Uuid(*id).fmt(f),
        }
    }
}
