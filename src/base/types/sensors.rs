//! What heartbeats and operations say about devices, readings and alarms. The control plane carries these values without knowing `src/sensors/`.

mod cut_input;
pub mod delivery;
pub mod device_table;
mod device_troubles;
mod failing_rule;
mod incomplete;
pub mod rejection;
pub mod release;

pub use cut_input::CutInput;
pub use device_troubles::{AffectedDevices, DeviceTroubles};
pub use failing_rule::FailingRule;
pub use incomplete::IncompleteDevices;
