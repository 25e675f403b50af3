//! The settings hash, which is equal for equivalent configurations.
//!
//! The hash covers the compiled values of non-default settings in a fixed order. Adding a setting therefore does not
//! change the hash of configurations that do not use it.

use jiff::civil::Time;
use xxhash_rust::xxh3::xxh3_64;

use super::{DeadLetterOutcome, Emit, Settings};
use crate::window::Shape;
use hotspare_readings::canonical::Canonical;

pub(super) fn hash(settings: &Settings) -> u64 {
    let mut canonical = Canonical::default();
    canonical.text("input.topic", &settings.topic);
    settings.input.fingerprint(&mut canonical);
    for window in &settings.windows {
        if let Some(name) = &window.name {
            canonical.text("window.name", name);
        }
        add_shape(&mut canonical, &window.shape);
        canonical.number("window.grace", window.grace_ms, 0);
        canonical.number("window.idle_close", window.idle_close_ms.unwrap_or(0), 0);
        canonical.number("window.idle_close_early", window.closes_early.into(), 0);
        canonical.number("window.fill", window.fill_ms.unwrap_or(0), 0);
    }
    canonical.number("window.retention", settings.retention_ms.unwrap_or(0), 0);
    canonical.number("input.max_outage", settings.outage_max_ms.unwrap_or(0), 0);
    match settings.emit {
        Emit::Final => {}
        Emit::Changes => canonical.text("output.emit", "changes"),
        Emit::OnTime => canonical.text("output.emit", "on_time"),
    }
    settings.output.fingerprint(&mut canonical);
    add_dead_letter(&mut canonical, &settings.dead_letter);
    settings.alarms.fingerprint(&mut canonical);
    if let Some(schema) = settings.devices() {
        schema.fingerprint(&mut canonical);
    }
    xxh3_64(&canonical.0)
}

fn add_shape(canonical: &mut Canonical, shape: &Shape) {
    match shape {
        Shape::Tumbling { size_ms, offset_ms } => {
            canonical.number("window.size", *size_ms, 3_600_000);
            canonical.number("window.offset", *offset_ms, 0);
        }
        Shape::Hopping { size_ms, advance_ms, offset_ms } => {
            canonical.number("window.size", *size_ms, 3_600_000);
            canonical.number("window.advance", *advance_ms, 0);
            canonical.number("window.offset", *offset_ms, 0);
        }
        Shape::Session { gap_ms } => canonical.number("window.gap", *gap_ms, 0),
        Shape::Calendar(calendar) => {
            canonical.text("window.unit", &format!("{:?}", calendar.unit));
            canonical.text("window.zone", &calendar.zone_name);
            canonical.text("zone rules", hotspare_readings::zones::baseline_version());
            if calendar.starts != [Time::midnight()] {
                calendar.starts.iter().for_each(|start| canonical.text("window.starts_at", &start.to_string()));
            }
        }
    }
}

fn add_dead_letter(canonical: &mut Canonical, outcomes: &[DeadLetterOutcome]) {
    let all = [
        (DeadLetterOutcome::Late, "late", true),
        (DeadLetterOutcome::Rejected, "rejected", true),
        (DeadLetterOutcome::Missing, "missing", false),
        (DeadLetterOutcome::Duplicate, "duplicate", false),
        (DeadLetterOutcome::NullRecord, "null_record", false),
    ];
    for (outcome, name, default) in all {
        canonical.number(&format!("output.dead_letter.{name}"), outcomes.contains(&outcome).into(), default.into());
    }
}

#[cfg(test)]
mod tests {
    use crate::settings::Settings;

    /// Of settings as they are stored, where an omitted `grace` is `0s`.
    fn hash(text: &str) -> u64 {
        let settings = Settings::from_toml(&format!("[input]\ntopic = \"iot\"\n{text}")).expect("a configuration");
        std::sync::Arc::new(settings).without_window_defaults().settings_hash()
    }

    #[test]
    fn the_hash_of_a_released_version_stays() {
        assert_eq!(hash(""), 5_684_205_093_833_625_478);
        let text = "records = \"/r\"\ndecode = \"/p\"\nmissing = [-0.0, 7]\nmissing_text = [\"NA\"]\n\
            [input.device]\nfrom = \"document\"\npointer = \"/d\"\nsegment = 1\n\
            [input.time]\nfrom = \"header:t\"\nunit = \"us\"\non_implausible = \"record_time\"\n\
            [[input.value]]\nname = \"a\"\npointer = \"/a\"\nbooleans = true\n\
            [[input.value]]\nname = \"b\"\npointer = \"/b\"\nnumeric_strings = false\nmissing = []\n\
            [input.limits]\nmax_future = \"off\"\nmax_device_id = 7\nmax_readings_per_record = 8\n\
            [window]\nsize = \"1m\"\ngrace = \"2m\"\n[output]\ndead_letter = [\"missing\"]\n";
        assert_eq!(hash(text), 10_906_864_865_857_025_702);
        let text = "[[input.label]]\nname = \"q\"\npointer = \"/q\"\n[output]\nformat = \"influx\"\nvariance = \"sample\"\n\
            [output.time_weighted_mean]\nhold = \"1h\"\nmetrics = [\"value\"]\n[output.increase]\nmax_step = 5\n\
            [output.percentiles]\nof = [50, 99.9]\n";
        assert_eq!(hash(text), 7_732_534_384_443_578_434);
    }

    #[test]
    fn defaults_and_ways_of_writing_do_not_matter() {
        for text in [
            "format = \"json\"\n[input.device]\nfrom = \"body\"\npointer = \"/device_id\"\n",
            "[input.limits]\nmin_time = \"2000-01-01T01:00+01:00\"\nmax_future = \"300s\"\n",
            "[window]\nsize = \"60m\"\ngrace = \"0d\"\n",
            "[output]\ndead_letter = [\"rejected\", \"late\"]\n",
            "[[input.value]]\nname = \"value\"\npointer = \"/value\"\n",
        ] {
            assert_eq!(hash(text), hash(""), "{text}");
        }
    }

    #[test]
    fn the_hash_of_each_format_stays() {
        assert_eq!(hash("format = \"senml\"\n"), 15_371_892_487_302_734_895);
        assert_eq!(hash("format = \"influx\"\n"), 5_342_717_510_569_740_225);
        let influx = "format = \"influx\"\n[input.device]\npointer = \"/tags/device_id\"\n\
            [input.time]\nunit = \"ns\"\npointer = \"/timestamp\"\n";
        assert_eq!(hash(influx), hash("format = \"influx\"\n"));
        let senml = "format = \"senml\"\n[input.senml]\nsplit = \"base\"\n";
        assert_eq!(hash(senml), hash("format = \"senml\"\n"));
    }

    const DIFFERENT: &[&str] = &[
        "",
        "booleans = true\n",
        "max_outage = '1h'\n",
        "alarm_retention = '1h'\n",
        "[[alarm]]\nname = 'a'\nsilent = '1h'\n",
        "[[alarm]]\nname = 'a'\nsilent = '1h'\nmetrics = ['value']\n",
        "[[alarm]]\nname = 'a'\nsilent = '1h'\nclear_for = '1h'\n",
        "[[alarm]]\nname = 'a'\nsilent = '1h'\nonly = 'device == topic'\n",
        "[[alarm]]\nname = 'a'\nsilent = '1h'\nlabels.a = 'b'\n",
        "[[alarm]]\nname = 'a'\nsilent = '1h'\nsummary = 'b'\n",
        "[[alarm]]\nname = 'b'\nsilent = '1h'\n",
        "[[alarm]]\nname = 'a'\nraise = 'value > 1'\n",
        "[[alarm]]\nname = 'a'\nraise = 'value > 1'\nfor = '1h'\n",
        "[[alarm]]\nname = 'a'\nraise = 'value > 1'\nclear = 'value < 0'\n",
        "numeric_strings = false\n",
        "missing = [1]\n",
        "missing = [2]\n",
        "missing_text = [\"a\", \"b\"]\n",
        "missing_text = [\"ab\"]\n",
        "records = \"\"\n",
        "decode = \"\"\n",
        "[input.device]\nfrom = \"document\"\n",
        "[input.device]\nfrom = \"key\"\n",
        "[input.device]\nfrom = \"header:key\"\n",
        "[input.device]\nsegment = 0\n",
        "[input.time]\nfrom = \"record\"\n",
        "[input.time]\nunit = \"s\"\n",
        "[input.time]\nunit = \"ms\"\n",
        "[input.time]\nzone = \"UTC\"\n",
        "[input.time]\non_implausible = \"record_time\"\n",
        "[input.limits]\nmax_future = \"off\"\n",
        "[input.limits]\nmax_device_id = 255\n",
        "[window]\nsize = \"1m\"\n",
        "[window]\ngrace = \"1m\"\n",
        "[window]\nidle_close = \"1h\"\n",
        "[window]\nretention = \"1h\"\n",
        "[window]\nkind = \"hopping\"\nadvance = \"10m\"\n",
        "[window]\nkind = \"hopping\"\nadvance = \"5m\"\n",
        "[window]\nkind = \"session\"\ngap = \"10m\"\n",
        "[window]\nkind = \"calendar\"\nunit = \"hour\"\n",
        "[window]\nkind = \"calendar\"\nunit = \"day\"\n",
        "[window]\nkind = \"calendar\"\nunit = \"day\"\nzone = \"Asia/Tokyo\"\n",
        "records = \"\"\nrecords_object = true\n",
        "decode = \"\"\ndecode_base64 = true\n",
        "documents = \"many\"\n",
        "[input.device]\npointers = [\"/device_id\", \"/id\"]\n",
        "[input.device]\nfrom = \"key\"\nencoding = \"json\"\n",
        "[input.device]\nfrom = \"key\"\nencoding = \"amqp\"\n",
        "[input.time]\non_absent = \"record_time\"\n",
        "[[input.value]]\nname = \"value\"\npointer = \"/value\"\nname_pointer = \"/name\"\n",
        "[[input.value]]\npointer = \"/value\"\nmembers = true\n",
        "[[input.value]]\nname = \"value\"\npointer = \"/value\"\nscale = 2\n",
        "[[input.value]]\nname = \"value\"\npointer = \"/value\"\noffset = 2\n",
        "[[input.keep]]\npointer = \"/q\"\nequals = [true]\n",
        "[[input.keep]]\npointer = \"/q\"\nequals = [1]\n",
        "[[input.keep]]\npointer = \"/q\"\nequals = [\"1\"]\n",
        "[[input.drop]]\npointer = \"/q\"\nequals = [\"1\"]\n",
        "[[input.label]]\nname = \"q\"\npointer = \"/q\"\n",
        "[[input.label]]\nname = \"r\"\npointer = \"/q\"\n",
        "[input.limits]\nmax_past = \"off\"\n",
        "[window]\nname = \"hour\"\n",
        "[[window]]\nname = \"hour\"\n[[window]]\nname = \"minute\"\nsize = \"1m\"\n",
        "[output]\nformat = \"connect\"\n",
        "[output]\nformat = \"influx\"\n",
        "[output.time_weighted_mean]\nhold = \"1d\"\n",
        "[output.time_weighted_mean]\nhold = \"1h\"\n",
        "[output.time_weighted_mean]\nhold = \"1h\"\nmetrics = [\"value\"]\n",
        "[output.increase]\n",
        "[output.increase]\nmax_rate = 5\n",
        "[output.increase]\nmax_rate = 5\nmax_rate_per = \"1s\"\n",
        "[output.increase]\nwrap_at = 5\n",
        "[output.increase]\nboth_ways = true\n",
        "[output.increase]\nrestarts = true\n",
        "[output.time_weighted_mean]\nhold = \"1h\"\nmissing_ends_hold = true\n",
        "[output.time_weighted_mean]\nhold = \"1h\"\ncovered = true\n",
        "[output.time_weighted_mean]\nhold = \"1h\"\nintegral = \"1h\"\n",
        "[output.circular_mean]\n",
        "[output.circular_mean]\nunit = \"radians\"\n",
        "[output]\nemit = \"on_time\"\n",
        "[window]\noffset = \"1m\"\n",
        "[window]\nidle_close = \"1h\"\nfill = \"1d\"\n",
        "[window]\nidle_close = \"1h\"\nidle_close_early = true\n",
        "[window]\nkind = \"calendar\"\nunit = \"day\"\nstarts_at = [\"06:00\"]\n",
        "[output.increase]\nmax_step = 5\n",
        "[output.percentiles]\nof = [50]\n",
        "[output.percentiles]\nof = [50, 95]\n",
        "[output]\nvariance = \"sample\"\n",
        "[output]\nvariance = \"population\"\n",
        "[output]\nemit = \"changes\"\n",
        "[output]\ndead_letter = []\n",
        "[input.dedup]\nby = \"reading\"\n",
        "[input.dedup]\nby = \"reading\"\nkeep = \"1m\"\n",
        "[input.dedup]\nby = \"header:/id\"\n",
        "[input.dedup]\nby = \"id:/id\"\n",
        "[input.dedup]\nby = \"id:/i\"\n",
        "format = \"senml\"\n",
        "format = \"senml\"\nbooleans = true\n",
        "format = \"senml\"\n[input.senml]\nsplit = \"/\"\n",
        "format = \"senml\"\n[input.device]\nfrom = \"key\"\n",
        "format = \"senml\"\n[input.time]\nfrom = \"record\"\n",
        "format = \"senml\"\n[[input.value]]\nname = \"a\"\n",
        "format = \"senml\"\n[[input.value]]\nname = \"a\"\nmetric = \"b\"\n",
        "format = \"influx\"\n",
        "format = \"influx\"\nmissing = [1]\n",
        "format = \"influx\"\n[input.time]\nunit = \"auto\"\n",
        "format = \"influx\"\n[input.time]\npointer = \"/ts\"\n",
        "format = \"influx\"\n[input.device]\npointer = \"/device_id\"\n",
        "format = \"influx\"\n[[input.value]]\nname = \"a\"\npointer = \"/fields/a\"\n",
    ];

    #[test]
    fn different_settings_have_different_hashes() {
        let mut hashes: Vec<_> = DIFFERENT.iter().copied().map(hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        assert_eq!(hashes.len(), DIFFERENT.len());
    }
}
