//! What devices send in tests: meters that keep a [`ledger`], and [`messy`] records. This crate uses no code of hotspare.

pub mod ledger;
pub mod messy;
