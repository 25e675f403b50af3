//! `hotspare try` and `config init`.

mod account;
pub mod device_table;
pub mod infer;
pub mod proposal;
mod review;
pub mod sample;
pub mod sample_file;
pub mod shape;
