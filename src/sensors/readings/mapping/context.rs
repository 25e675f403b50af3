//! A body, with all that the mapping needs to read it.

use std::cell::RefCell;

use crate::InputRecord;
use crate::decode::document::NodeId;
use crate::expression::{Evaluated, RecordBudget, Value};
use crate::pointer::Pointer;
use crate::settings::compiled::InputSettings;

pub(crate) struct BodyContext<'a, 'd, B> {
    pub(crate) settings: &'a InputSettings,
    pub(crate) record: &'a InputRecord<'d>,
    pub(crate) body: B,
    pub(crate) budget: &'a RecordBudget,
    /// `None` if the body is not part of a batch.
    pub(crate) containers: Option<&'a SharedContainers<'d>>,
}

/// The lists and maps that several bodies of one document read, so that each is converted once. Holds the last one for each
/// variable, which the address of its pointer identifies.
#[derive(Default)]
pub(crate) struct SharedContainers<'d>(RefCell<Vec<(*const Pointer, NodeId, Value<'d>)>>);

impl<'d> SharedContainers<'d> {
    pub(crate) fn get(
        &self,
        pointer: &Pointer,
        node_id: NodeId,
        convert: impl FnOnce() -> Evaluated<'d>,
    ) -> Evaluated<'d> {
        let variable = std::ptr::from_ref(pointer);
        let mut known = self.0.borrow_mut();
        if let Some((.., value)) = known.iter().find(|it| it.0 == variable && it.1 == node_id) {
            return Ok(value.clone());
        }
        let value = convert()?;
        known.retain(|it| it.0 != variable);
        known.push((variable, node_id, value.clone()));
        Ok(value)
    }
}
