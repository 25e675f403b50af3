//! Decimals in the `{"schema", "payload"}` envelope of Kafka Connect's JSON converter.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{Document, NodeId};
use crate::decode::value::Content;
use crate::scalar;

/// The parts of a Connect schema that contain decimals.
enum Decimals<'d> {
    Scale(i64),
    /// Debezium's struct of `scale` and `value`.
    VariableScale,
    Struct(BTreeMap<Cow<'d, str>, Decimals<'d>>),
    /// An array or a map.
    Each(Box<Decimals<'d>>),
}

impl<'d> Document<'d> {
    /// The nodes of the payload that the schema declares as decimals, with their values.
    pub(super) fn connect_decimals(&self) -> Vec<(NodeId, f64)> {
        let mut found = Vec::new();
        let decimals = self.field(NodeId::ROOT, "schema").and_then(|schema| self.decimals_of(schema));
        if let (Some(decimals), Some(payload)) = (decimals, self.field(NodeId::ROOT, "payload")) {
            self.collect(&decimals, payload, &mut found);
        }
        found
    }

    fn field(&self, object: NodeId, name: &str) -> Option<NodeId> {
        self.is_object(object).then(|| self.member(object.0, name))?.map(NodeId)
    }

    fn field_text(&self, object: NodeId, name: &str) -> Option<Cow<'d, str>> {
        self.content(self.field(object, name)?).into_text()
    }

    fn decimals_of(&self, schema: NodeId) -> Option<Decimals<'d>> {
        match (self.field_text(schema, "name").as_deref(), self.field(schema, "fields")) {
            (Some("org.apache.kafka.connect.data.Decimal"), _) => {
                self.field_text(self.field(schema, "parameters")?, "scale")?.parse().ok().map(Decimals::Scale)
            }
            (Some("io.debezium.data.VariableScaleDecimal"), _) => Some(Decimals::VariableScale),
            (_, Some(fields)) => {
                let named = |field| Some((self.field_text(field, "field")?, self.decimals_of(field)?));
                let fields: BTreeMap<_, _> = self.elements(fields).filter_map(named).collect();
                (!fields.is_empty()).then_some(Decimals::Struct(fields))
            }
            _ => {
                let items = self.field(schema, "items").or_else(|| self.field(schema, "values"))?;
                Some(Decimals::Each(Box::new(self.decimals_of(items)?)))
            }
        }
    }

    fn collect(&self, decimals: &Decimals<'_>, node_id: NodeId, found: &mut Vec<(NodeId, f64)>) -> Option<()> {
        let (unscaled, scale) = match decimals {
            Decimals::Scale(scale) => (node_id, *scale),
            Decimals::VariableScale => {
                (self.field(node_id, "value")?, self.field_text(node_id, "scale")?.parse().ok()?)
            }
            Decimals::Struct(fields) => {
                for (name, member) in self.members(node_id) {
                    if let Some(decimals) = fields.get(&*name) {
                        self.collect(decimals, member, found);
                    }
                }
                return Some(());
            }
            Decimals::Each(decimals) => {
                for item in self.elements(node_id).chain(self.members(node_id).map(|(_, member)| member)) {
                    self.collect(decimals, item, found);
                }
                return Some(());
            }
        };
        let Content::Text(text) = self.content(unscaled) else { return None };
        found.push((node_id, scalar::base64_decimal(&text, scale)?));
        Some(())
    }
}
