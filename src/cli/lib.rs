//! The commands, one file each.

pub mod adopt;
pub mod config_check;
pub mod config_diff;
pub mod config_init;
pub mod demo;
pub mod drill;
pub mod generate;
pub mod history;
pub mod kafka;
pub mod members;
pub mod operate;
pub mod outputs;
pub mod printable;
pub mod recover;
pub mod state;
pub mod status;
mod table;
pub mod topics;
pub mod upgrade;
pub mod verify;
pub mod windows;
