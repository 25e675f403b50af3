//! The bytes of committed series: small ones in the cells of an arena, large ones in pages.

pub(crate) mod allocator;
pub(crate) mod arena;
pub(crate) mod encoded;
pub(crate) mod names;
pub(crate) mod pages;
pub(crate) mod small_map;
pub(crate) mod stored;
pub(crate) mod trail;
