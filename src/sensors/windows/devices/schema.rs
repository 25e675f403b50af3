//! The `[devices]` table of the configuration, and its validation.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::Arc;

use hotspare_readings::Literal;
use hotspare_readings::canonical::Canonical;
use hotspare_readings::checks::Errors;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::row::{CELL_BYTES_MAX, Cell, Column};

const COLUMNS_MAX: usize = 32;

/// `[devices]`: the columns of the device table, which `hotspare devices apply` fills. Must be the same on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DevicesSection {
    /// The header of the column with the devices' names. Setting it turns the table on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The other columns, such as `{ site = "", limit = -15.0, maintenance = false }`. Each default also gives the type.
    pub columns: BTreeMap<String, Literal>,
    /// The headers that do not match their column's name, such as `{ limit = "Limit (°C)" }`. Only case and spaces may differ.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

/// The compiled `[devices]` table.
#[derive(Debug)]
pub struct Schema {
    pub key: String,
    pub columns: Vec<Column>,
    /// By the name of the column.
    pub headers: BTreeMap<String, String>,
}

/// Whether a cell is a header that the settings name. Its punctuation counts, because it may be all that tells two headers apart.
#[must_use]
pub fn is_same_header(cell: &str, header: &str) -> bool {
    let letters =
        |text: &str| String::from_iter(text.chars().filter(|char| !char.is_whitespace()).map(narrow)).to_lowercase();
    letters(cell) == letters(header)
}

/// East Asian keyboards type the full-width forms of ASCII.
fn narrow(char: char) -> char {
    match char {
        '！'..='～' => char::from_u32(u32::from(char) - 0xFEE0).unwrap_or(char),
        _ => char,
    }
}

/// Headers match columns without regard to case, spaces and punctuation.
#[must_use]
pub fn simplified_name(name: &str) -> String {
    name.to_lowercase().replace(|char: char| !char.is_alphanumeric(), "")
}

/// Whether expressions and receivers of alarms accept this name.
pub(crate) fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

impl DevicesSection {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns `new`, except that no column changes its type. Its cells would be lost.
    pub(crate) fn with_compatible_changes(&self, new: &Self) -> Self {
        let mut section = new.clone();
        for (name, default) in &mut section.columns {
            if let Some(old) = self.columns.get(name)
                && discriminant(old) != discriminant(default)
            {
                default.clone_from(old);
            }
        }
        section
    }

    pub(crate) fn compile(&self, errors: &mut Errors) -> Option<Arc<Schema>> {
        if self.is_empty() {
            return None;
        }
        let mut schema =
            Schema { key: self.key.clone().unwrap_or_default(), columns: Vec::new(), headers: self.headers.clone() };
        if simplified_name(&schema.key).is_empty() {
            errors.add(
                "devices.key",
                "is required: the header of the column with the devices' names, such as \"serial\"",
            );
        }
        if self.columns.len() > COLUMNS_MAX {
            errors.add("devices.columns", format!("has {} columns; the limit is {COLUMNS_MAX}", self.columns.len()));
        }
        for (name, default) in self.columns.iter().take(COLUMNS_MAX) {
            let column = Column::new(name, default);
            if let Err(message) = schema.check(&column) {
                errors.add(&format!("devices.columns.{name}"), message);
            }
            schema.columns.push(column);
        }
        for (name, header) in &self.headers {
            if let Err(message) = schema.check_header(name, header) {
                errors.add(&format!("devices.headers.{name}"), message);
            }
        }
        Some(Arc::new(schema))
    }
}

impl Schema {
    fn check(&self, column: &Column) -> Result<(), String> {
        if !is_identifier(&column.name) {
            return Err(
                "must be a letter followed by letters, digits or '_'. The name max_temp matches a header \"Max. temp\"; name other headers in devices.headers"
                    .to_owned(),
            );
        }
        if column.name == "listed" {
            return Err("is reserved, because row.listed says whether a device has a row; rename the column".to_owned());
        }
        let name = simplified_name(&column.name);
        if name == simplified_name(&self.key) {
            return Err("is the key, which conditions read as \"device\"; remove it from the columns".to_owned());
        }
        if let Some(other) =
            self.columns.iter().find(|other| other.tag == column.tag || simplified_name(&other.name) == name)
        {
            return Err(format!("cannot be told from the column {:?}; rename one of them", other.name));
        }
        match column.default_cell() {
            Cell::Number(number) if !number.is_finite() => Err("must be a finite number".to_owned()),
            Cell::Text(text) if text.len() > CELL_BYTES_MAX => {
                Err(format!("has {} bytes; the limit is {CELL_BYTES_MAX}", text.len()))
            }
            _ => Ok(()),
        }
    }

    fn check_header(&self, name: &str, header: &str) -> Result<(), String> {
        Self::column(Some(self), name)?;
        if header.trim().is_empty() {
            return Err("is empty; write the header as the sheet has it".to_owned());
        }
        let names = self.columns.iter().map(|column| &column.name).chain([&self.key]).map(|name| (name, name));
        match names.chain(&self.headers).find(|(other, text)| *other != name && is_same_header(text, header)) {
            Some((other, _)) => Err(format!("{header:?} also stands for the column {other:?}; rename one of them")),
            None => Ok(()),
        }
    }

    /// Finds a column by its exact name. The error is for the user.
    pub fn column<'a>(schema: Option<&'a Self>, name: &str) -> Result<&'a Column, String> {
        let columns = schema.map_or(&[][..], |schema| &schema.columns);
        columns.iter().find(|column| column.name == name).ok_or_else(|| {
            let names: Vec<_> = columns.iter().map(|column| &column.name).collect();
            format!("there is no column {name:?}; [devices] has the columns {names:?}")
        })
    }

    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        canonical.text("devices.key", &self.key);
        for column in &self.columns {
            canonical.text("devices.column", &json!([column.name, column.default_cell()]).to_string());
        }
        self.headers.iter().for_each(|header| canonical.text("devices.header", &json!(header).to_string()));
    }
}
