//! The `[[alarm]]` rules, and what they do to one series or device. SEMANTICS 11.

mod condition;
mod event;
mod latest;
mod order;
mod published;
mod rules;
mod section;
mod selection;
mod subject;
mod table_use;
mod warnings;
mod watch;

pub(crate) use condition::Verdict;
pub(crate) use event::Event;
pub(crate) use latest::{Gap, Held, Latest, Pace};
pub(crate) use order::{Behind, Disorder, Followed, Heard, Order, STEP_MIN_MS};
pub use published::AlarmEvent;
pub use rules::Alarms;
pub use rules::{Kind, Rule, SignOfLife};
pub use section::AlarmSection;
pub(crate) use section::{Context, compile};
pub(crate) use selection::Selection;
pub use subject::SubjectKey;
pub(crate) use subject::expiry::{Expired, Mark};
pub(crate) use subject::{Alarm, Deadline, Exclusion, Raised, Signs, Subject};
pub use table_use::TableUse;
pub(crate) use warnings::{check, check_topics, check_without_fill, note_previous, note_without_fill};
pub(crate) use watch::{ClosedWindow, Observer, Watch};
