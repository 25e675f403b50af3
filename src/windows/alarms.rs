//! The `[[alarm]]` rules, and what they do to one series or device. SEMANTICS 11.

mod condition;
mod event;
mod rules;
mod section;
mod subject;

pub(crate) use event::Event;
pub use rules::Alarms;
pub(crate) use rules::{Kind, Rule};
pub use section::AlarmSection;
pub(crate) use section::{Context, compile};
pub use subject::SubjectKey;
pub(crate) use subject::{Alarm, ClosedWindow, Deadline, Followed, Observer, Raised, Subject, Watch};
