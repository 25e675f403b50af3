//! The interface between a window and the state of an optional aggregate.

use hotspare_types::bytes::Reader;

use super::basic::Basic;

/// A reading that is being added to a window.
#[derive(Clone, Copy)]
pub(crate) struct Sample<'a> {
    pub(crate) value: f64,
    pub(crate) labels: &'a [u8],
    /// Whether no other reading in the window has a later event time.
    pub(crate) is_latest: bool,
}

/// The state that an optional aggregate keeps in each window. Equal states must encode to equal bytes.
pub(super) trait Part: Default {
    fn add_sample(&mut self, sample: Sample<'_>);

    /// Merges the state of another session or pane, which lies entirely after this one if `is_later`, and otherwise before it.
    fn merge(&mut self, other: &Self, is_later: bool);

    /// Encodes the state. Times can be written relative to the window start `start_ms`.
    fn encode(&self, out: &mut Vec<u8>, start_ms: i64);

    /// Returns `None` for any bytes that `encode` cannot produce.
    fn decode(reader: &mut Reader<'_>, start_ms: i64) -> Option<Self>;

    /// Whether the same readings could have produced both this state and `basic`.
    fn is_consistent(&self, _basic: &Basic) -> bool {
        true
    }
}

/// Defines `PartSet` and `Parts` from a list of `bit => field: Type`. `Parts` forwards each [`Part`] method to the parts
/// that are present, without dynamic dispatch.
macro_rules! define_parts {
    ($($bit:literal => $name:ident: $state:ty,)*) => {
        /// One flag per optional aggregate state, set if a window keeps that state.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) struct PartSet {
            $(pub(crate) $name: bool,)*
        }

        impl PartSet {
            pub(crate) const NONE: Self = Self { $($name: false,)* };

            pub(crate) fn bits(self) -> u8 {
                $((u8::from(self.$name) << $bit))|*
            }

            /// Returns `None` if an unknown bit is set.
            pub(crate) fn from_bits(bits: u8) -> Option<Self> {
                Some(Self { $($name: bits & (1 << $bit) != 0,)* }).filter(|set| set.bits() == bits)
            }
        }

        /// The state of the optional aggregates of one window.
        #[derive(Clone, Debug, PartialEq)]
        pub(crate) struct Parts {
            $(pub(crate) $name: Option<$state>,)*
        }

        impl Parts {
            pub(crate) const NONE: &Self = &Self { $($name: None,)* };

            pub(crate) fn new(set: PartSet) -> Self {
                Self { $($name: set.$name.then(Default::default),)* }
            }

            pub(crate) fn present(&self) -> PartSet {
                PartSet { $($name: self.$name.is_some(),)* }
            }

            pub(crate) fn retain(&mut self, set: PartSet) {
                $(self.$name.take_if(|_| !set.$name);)*
            }

            pub(crate) fn add_sample(&mut self, sample: Sample<'_>) {
                $(if let Some(part) = &mut self.$name { part.add_sample(sample); })*
            }

            pub(crate) fn merge(&mut self, other: &Self, is_later: bool) {
                $(if let (Some(part), Some(other)) = (&mut self.$name, &other.$name) { part.merge(other, is_later); })*
            }

            pub(crate) fn encode(&self, out: &mut Vec<u8>, start_ms: i64) {
                $(if let Some(part) = &self.$name { part.encode(out, start_ms); })*
            }

            pub(crate) fn decode(reader: &mut Reader<'_>, start_ms: i64, set: PartSet) -> Option<Self> {
                Some(Self { $($name: if set.$name { Some(Part::decode(reader, start_ms)?) } else { None },)* })
            }

            pub(crate) fn is_consistent(&self, basic: &Basic) -> bool {
                $(self.$name.as_ref().is_none_or(|part| part.is_consistent(basic)))&&*
            }
        }
    };
}
pub(super) use define_parts;
