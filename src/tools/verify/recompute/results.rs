//! Holds recomputed windows in a temporary file, so that a failed recomputation publishes nothing.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write};

use hotspare_config::Config;

use crate::feed::{FeedOptions, feed};
use crate::feed::{Record, Source};
use crate::scratch::scratch_file;

/// Ends each key and each value. UTF-8 never contains this byte.
const SEPARATOR: u8 = 0xff;

pub struct Results(BufWriter<File>);

impl Results {
    pub(super) fn new(config: &Config) -> io::Result<Self> {
        scratch_file(&config.node.data_dir).map(|file| Self(BufWriter::new(file)))
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        [key, &[SEPARATOR], value, &[SEPARATOR]].into_iter().try_for_each(|part| self.0.write_all(part))
    }

    /// Writes one window per line.
    pub fn write_lines(self, out: impl Write) -> io::Result<()> {
        let (mut pass, mut record, mut out) = (self.pass()?, Record::default(), BufWriter::new(out));
        while pass.read(&mut record)? {
            out.write_all(&record.value)?;
            out.write_all(b"\n")?;
        }
        out.flush()
    }

    /// Produces the windows with their devices as keys, and creates the topic if it is missing.
    pub fn produce(self, config: &Config, topic: &str) -> io::Result<()> {
        let mut pass = self.pass()?;
        let options = FeedOptions { kafka: config.kafka.clone(), topic: topic.to_owned(), ..FeedOptions::default() };
        let report = feed(&mut pass, &options).map_err(io::Error::other)?;
        if report.failed > 0 {
            let cause = report.error.as_deref().unwrap_or("no acknowledgement");
            return Err(io::Error::other(format!(
                "{} of {} windows were not delivered: {cause}",
                report.failed, report.sent
            )));
        }
        pass.error.map_or(Ok(()), Err)
    }

    fn pass(self) -> io::Result<SpooledResults> {
        let mut file = self.0.into_inner()?;
        file.rewind()?;
        Ok(SpooledResults { parts: BufReader::new(file).split(SEPARATOR), error: None })
    }
}

struct SpooledResults {
    parts: io::Split<BufReader<File>>,
    error: Option<io::Error>,
}

impl SpooledResults {
    fn read(&mut self, record: &mut Record) -> io::Result<bool> {
        let Some((key, value)) = self.parts.next().zip(self.parts.next()) else { return Ok(false) };
        (record.device, record.value) = (String::from_utf8(key?).map_err(io::Error::other)?, value?);
        Ok(true)
    }
}

impl Source for SpooledResults {
    fn next(&mut self, record: &mut Record) -> bool {
        self.read(record).map_err(|error| self.error = Some(error)).unwrap_or(false)
    }
}
