//! Turns the bytes of a record into a document, and its fields into numbers and times.

pub(crate) mod codec;
pub(crate) mod document;
pub(crate) mod fault;
pub mod gzip;
pub(crate) mod value;
