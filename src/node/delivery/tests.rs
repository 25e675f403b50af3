//! The courier in virtual time, with more events and longer faults than the simulation of whole nodes has.

mod alerts;
mod events;
mod imported;
mod open_alarms;
mod order;
mod pace;
mod rig;
mod sweep;
mod world;
