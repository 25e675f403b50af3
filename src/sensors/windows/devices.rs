//! The device table in memory, and the `[devices]` settings. SEMANTICS 12.

mod labels;
mod layer;
mod row;
mod schema;
mod table;

pub(crate) use labels::{ColumnLabels, LabelCache};
pub use layer::{KEY_BYTES_MAX, Layer, LayerBuilder, device_hash};
pub use row::{CELL_BYTES_MAX, Cell, Column, Row};
pub(crate) use schema::is_identifier;
pub use schema::{DevicesSection, Schema, is_same_header, simplified_name};
pub use table::{DeviceTable, TableId};
