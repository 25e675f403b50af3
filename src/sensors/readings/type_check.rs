//! Gives the type pass the types of a mapping's variables.

use crate::checks::SettingsError;
use crate::expression::{Kind, Names, Purpose, Type, Value};
use crate::mapping::evidence::BodyEvidence;
use crate::number;
use crate::settings::compiled::{ExpressionSetting, InputSettings, Selector};
use crate::settings::variable::{Root, Variable};

/// What the bodies of a record share is observed for only this many of them.
const SHARING_BODIES_MAX: u32 = 16;

/// Each expression, with what the sample has in each of its variables.
pub struct SampledTypes(Vec<(ExpressionSetting, Vec<Type>)>);

/// The likely mistakes in the expressions of a mapping, as far as they show without a sample.
pub fn check_expressions(settings: &InputSettings, topics: &Names) -> Vec<SettingsError> {
    SampledTypes::new(settings).check(topics)
}

impl SampledTypes {
    pub fn new(settings: &InputSettings) -> Self {
        let declared = |variable: &Variable| match variable {
            Variable::Field(..) | Variable::Value | Variable::Name(_) => Type::default(),
            Variable::Timestamp => Kind::Int.into(),
            _ => Kind::Text.into(),
        };
        let typed = |setting: ExpressionSetting| {
            let types = setting.expression.variables().iter().map(declared).collect();
            (setting, types)
        };
        Self(settings.expressions().into_iter().map(typed).collect())
    }

    pub fn observe(&mut self, body: &BodyEvidence<'_>, index: u32) {
        let sources = body.sources;
        let applies = |setting: &ExpressionSetting| body.excluded_by.is_none() || setting.purpose == Purpose::Condition;
        for (setting, types) in self.0.iter_mut().filter(|(setting, _)| applies(setting)) {
            let value_settings = setting.value.map(|index| &sources.settings().values[index]);
            let numbers = value_settings.map(|value_settings| &value_settings.numbers);
            for (variable, sampled) in setting.expression.variables().iter().zip(types) {
                match (variable, value_settings.map(|value_settings| &value_settings.selector)) {
                    (Variable::Value, Some(selector)) if let Some(pointer) = selector.pointer() => {
                        let is_value = |member: &&Value<'_>| match member {
                            Value::Text(text) => {
                                numbers.is_some_and(|it| it.numeric_strings) && number::is_number_text(text)
                            }
                            Value::Bool(_) => numbers.is_some_and(|it| it.booleans),
                            other => other.to_double().is_some(),
                        };
                        sources.read(&Variable::Field(Root::Body, pointer.clone()), numbers, &mut |value| match (
                            selector, value,
                        ) {
                            (Selector::Members(_), Value::Map(members)) => {
                                members.iter().map(|(_, it)| it).filter(is_value).for_each(|it| sampled.observe(it));
                            }
                            (Selector::Members(_), _) | (_, Value::List(_) | Value::Map(_)) => {}
                            _ => sampled.observe(value),
                        });
                    }
                    (Variable::ValueName, _) => {}
                    (Variable::Field(Root::Document | Root::Key, _), _) if index >= SHARING_BODIES_MAX => {}
                    _ => {
                        let numbers = numbers.filter(|_| setting.purpose == Purpose::Number);
                        sources.read(variable, numbers, &mut |value| sampled.observe(value));
                    }
                }
            }
        }
    }

    pub fn check(&self, topics: &Names) -> Vec<SettingsError> {
        let mut warnings = Vec::new();
        for (ExpressionSetting { key, expression, purpose, .. }, types) in &self.0 {
            let type_of = |variable: &Variable| match variable {
                Variable::Topic(_) => topics.clone().into(),
                _ => expression
                    .variables()
                    .iter()
                    .position(|it| it == variable)
                    .map(|it| types[it].clone())
                    .unwrap_or_default(),
            };
            let messages = expression.check(*purpose, type_of).into_iter();
            warnings.extend(messages.map(|message| SettingsError { key: key.clone(), message }));
        }
        warnings
    }
}
