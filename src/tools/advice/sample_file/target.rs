//! The settings for which a sample file is read.

use hotspare_windows::settings::{DeviceSection, InputSection, Settings, TimeSection, ValueSection};

#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub input: &'a InputSection,
    pub settings: &'a Settings,
}

impl Target<'_> {
    /// Whether the settings may read a time, or a part of one, from a cell that is in no usual notation.
    pub(super) fn may_read_time(self, cell: &str) -> bool {
        let may_be_part = || {
            cell.starts_with(|it: char| it.is_ascii_digit()) || cell.contains(':') && cell.ends_with(char::is_numeric)
        };
        self.settings.input().has_time_format_of(cell) || self.input.time.expression.is_some() && may_be_part()
    }

    pub(super) fn has_computed_device(self) -> bool {
        self.input.device.expression.is_some() || !self.input.device.pointers.is_empty()
    }

    /// The settings that say where the device, the time and the values are, without all that is computed.
    pub(super) fn layout(self) -> InputSection {
        let input = self.input.clone();
        let mut device = input.device;
        if self.has_computed_device() {
            device = DeviceSection { from: "key".to_owned(), ..DeviceSection::default() };
        }
        let TimeSection { from, pointer, unit, expression, .. } = input.time;
        let from = if expression.is_some() { "record".to_owned() } else { from };
        let mut values = Vec::<ValueSection>::new();
        for ValueSection { pointer, members, .. } in input.value {
            if pointer.is_some() && values.iter().all(|known| known.pointer != pointer) {
                values.push(ValueSection { pointer, members, ..ValueSection::default() });
            }
        }
        // A batch of one element. A member with the name `0` stands for each outer level.
        let each = input.each.as_ref().and_then(|each| each.strip_suffix("/*")).map(|array| array.replace("/*", "/0"));
        InputSection {
            decode: input.decode,
            each: input.each.filter(|_| each.is_none()),
            records: input.records.or(each),
            device,
            time: TimeSection { from, pointer, unit, ..TimeSection::default() },
            value: values,
            keep: input.keep.into_iter().filter(|filter| filter.expression.is_none()).collect(),
            ..InputSection::default()
        }
    }
}
