//! `[kafka]`: Kafka client properties, including secrets that are read from files.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::{fmt, fs, io};

use hotspare_types::text_file;
use hotspare_types::units::Timespan;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::sections::section;

section! {
    /// `[kafka]`: the Kafka client.
    pub struct KafkaSection {
        /// Client properties, named as in librdkafka. `"bootstrap.servers"` is required. A value `{ file = "/path" }`
        /// is read from that file at each use. `docs/operate/kafka.md` lists all properties.
        pub properties: Properties = Properties::default(),
        /// Properties for consumers only. They override `properties`.
        pub consumer: Properties = Properties::default(),
        /// Properties for producers only. They override `properties`.
        pub producer: Properties = Properties::default(),
        /// Fetch from the replicas in this node's zone, to save traffic between zones. The brokers need `broker.rack` and
        /// `replica.selector.class`.
        pub read_from_zone: bool = false,
        /// The `broker.rack` of each zone whose rack has another name, for `read_from_zone`.
        pub racks: BTreeMap<String, String> = BTreeMap::new(),
        /// The consumer group that shows the input offsets to lag monitoring tools. Offsets of another application
        /// stay as they are, from format level 10 on. Default: `cluster.name`.
        pub group_id: String = String::new(),
        /// Timeout for topic admin requests.
        pub operation_timeout: Timespan = Timespan::from_secs(10),
        /// How often broker round trips are measured and offsets are committed to the consumer group.
        pub statistics_interval: Timespan = Timespan::from_secs(1),
    }
}

/// Properties that users must not set because exactly-once processing depends on them, each with the reason.
pub(crate) const RESERVED_PROPERTIES: [(&str, &str); 7] = [
    ("acks", "transactions need acks=all, which hotspare sets; remove it"),
    ("enable.auto.commit", "input offsets are stored in the progress record; remove it"),
    ("enable.auto.offset.store", "input offsets are stored in the progress record; remove it"),
    ("enable.idempotence", "transactions need it to be true, which hotspare sets; remove it"),
    ("group.instance.id", "partitions are assigned by the cluster, not by a consumer group; remove it"),
    (
        "isolation.level",
        "readings of aborted transactions must not be counted; hotspare sets read_committed; remove it",
    ),
    (
        "transactional.id",
        "it fences the old active and is derived from the cluster's name and the partition; remove it",
    ),
];

const PRODUCER_DEFAULTS: [(&str, &str); 1] = [("compression.type", "lz4")];

/// A secret's file could not be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the secret of kafka property \"{property}\" from \"{}\": {source}. Check that the file exists and is readable", path.display())]
pub struct SecretError {
    pub property: String,
    pub path: PathBuf,
    pub source: io::Error,
}

impl KafkaSection {
    /// The merged consumer properties, with secrets read from their files.
    pub fn consumer_properties(&self) -> Result<BTreeMap<String, String>, SecretError> {
        read(&[], &[&self.properties, &self.consumer])
    }

    /// The merged producer properties, with secrets read from their files.
    pub fn producer_properties(&self) -> Result<BTreeMap<String, String>, SecretError> {
        read(&PRODUCER_DEFAULTS, &[&self.properties, &self.producer])
    }

    /// The admin client properties, with secrets read from their files.
    pub fn admin_properties(&self) -> Result<BTreeMap<String, String>, SecretError> {
        read(&[], &[&self.properties])
    }

    /// The value of `bootstrap.servers` for display. Empty if it is not set.
    #[must_use]
    pub fn servers(&self) -> String {
        const SERVERS: &str = "bootstrap.servers";
        self.properties.get(SERVERS).map(|servers| servers.redacted(SERVERS)).unwrap_or_default()
    }

    /// The common, consumer and producer properties, each with the name of its TOML table.
    pub(crate) fn tables(&self) -> [(&'static str, &Properties); 3] {
        [("kafka.properties", &self.properties), ("kafka.consumer", &self.consumer), ("kafka.producer", &self.producer)]
    }
}

fn read(defaults: &[(&str, &str)], tables: &[&Properties]) -> Result<BTreeMap<String, String>, SecretError> {
    let mut all: BTreeMap<_, _> =
        defaults.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    for (name, property) in tables.iter().flat_map(|table| table.iter()) {
        all.insert(name.to_owned(), property.read(name)?);
    }
    Ok(all)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Properties(BTreeMap<String, Property>);

impl Properties {
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Property> {
        self.0.get(name)
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), Property::Text(value.to_owned()));
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Property)> {
        self.0.iter().map(|(name, property)| (name.as_str(), property))
    }
}

/// Parses the `name=value` lines of a properties file. Skips blank lines and `#` comments.
impl FromStr for Properties {
    type Err = String;

    fn from_str(lines: &str) -> Result<Properties, String> {
        let mut properties = Properties::default();
        for (number, line) in (1..).zip(lines.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            // Do not quote the line: it may contain a secret.
            let (name, value) = line.split_once('=').ok_or_else(|| format!("line {number} is not name=value"))?;
            properties.set(name.trim_end(), value.trim_start());
        }
        Ok(properties)
    }
}

/// The value of a property. `Debug` and `Serialize` redact it, because it may be a secret.
#[derive(Clone, PartialEq, Eq)]
pub enum Property {
    /// An inline value. Numbers and booleans are converted to strings.
    Text(String),
    /// The file that contains the value.
    File(PathBuf),
}

impl Property {
    /// Returns the value. A file is read on each call, and one trailing newline is removed.
    pub fn read(&self, property: &str) -> Result<String, SecretError> {
        match self {
            Property::Text(text) => Ok(text.clone()),
            Property::File(path) => {
                let mut text = text_file::read(path).map_err(|source| SecretError {
                    property: property.to_owned(),
                    path: path.clone(),
                    source,
                })?;
                if text.ends_with('\n') {
                    text.truncate(text.len() - if text.ends_with("\r\n") { 2 } else { 1 });
                }
                Ok(text)
            }
        }
    }

    /// The value as in a configuration file, including a secret.
    #[must_use]
    pub fn to_toml(&self) -> String {
        match self {
            Property::Text(text) => toml::Value::from(text.as_str()).to_string(),
            Property::File(path) => format!("{{ file = {} }}", toml::Value::from(path.display().to_string())),
        }
    }

    /// Whether the value itself is a credential. Displays also hide values that only might be one.
    #[must_use]
    pub fn is_inline_secret(&self, property: &str) -> bool {
        let is_public = [".url", ".location", "ca.pem", "certificate.pem"].iter().any(|end| property.ends_with(end));
        matches!(self, Property::Text(_)) && is_secret(property) && !is_public
    }

    /// The value for display, with secrets redacted.
    #[must_use]
    pub fn redacted(&self, property: &str) -> String {
        match self {
            Property::Text(text) if is_secret(property) => format!("<{} bytes>", text.len()),
            Property::Text(text) => text.clone(),
            Property::File(path) => match fs::metadata(path) {
                Ok(metadata) => format!("<file {}, {} bytes>", path.display(), metadata.len()),
                Err(_) => format!("<file {}, not readable>", path.display()),
            },
        }
    }
}

fn is_secret(property: &str) -> bool {
    [
        "password",
        "passphrase",
        "secret",
        "token",
        "jaas",
        "user.info",
        "keystore.key",
        ".pem",
        "sasl.oauthbearer.config",
    ]
    .iter()
    .any(|part| property.contains(part))
}

impl fmt::Debug for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Property::Text(text) => write!(f, "<{} bytes>", text.len()),
            Property::File(path) => write!(f, "<file {}>", path.display()),
        }
    }
}

/// Always redacts, because only the property name shows whether a value is secret. See [`Property::redacted`].
impl Serialize for Property {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{self:?}"))
    }
}

impl<'de> Deserialize<'de> for Property {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Property, D::Error> {
        deserializer.deserialize_any(PropertyVisitor)
    }
}

struct PropertyVisitor;

impl<'de> Visitor<'de> for PropertyVisitor {
    type Value = Property;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number, a boolean or { file = \"/path\" }")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Property, E> {
        Ok(Property::Text(text.to_owned()))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Property, E> {
        Ok(Property::Text(number.to_string()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Property, E> {
        Ok(Property::Text(number.to_string()))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Property, E> {
        Ok(Property::Text(number.to_string()))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Property, E> {
        Ok(Property::Text(value.to_string()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Property, A::Error> {
        let wrong = || A::Error::custom("a table here must be { file = \"/path\" } and nothing else");
        let Some((key, path)) = map.next_entry::<String, PathBuf>()? else {
            return Err(wrong());
        };
        if key != "file" || map.next_key::<String>()?.is_some() {
            return Err(wrong());
        }
        Ok(Property::File(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_at_each_use_and_loses_one_newline() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        let property = Property::File(path.clone());
        let error = property.read("sasl.password").unwrap_err().to_string();
        assert!(error.starts_with("cannot read the secret of kafka property \"sasl.password\" from \"/"), "{error}");
        fs::write(&path, "one\n\n").unwrap();
        assert_eq!(property.read("sasl.password").unwrap(), "one\n");
        fs::write(&path, "two").unwrap();
        assert_eq!(property.read("sasl.password").unwrap(), "two");
        fs::write(&path, "\u{feff}six\r\n").unwrap();
        assert_eq!(property.read("sasl.password").unwrap(), "six");
        fs::write(&path, "two").unwrap();
        assert_eq!(property.redacted("sasl.password"), format!("<file {}, 3 bytes>", path.display()));
    }

    #[test]
    fn properties_are_read_from_lines_and_a_wrong_one_is_named_by_its_number() {
        let properties: Properties = "# ours\n\n sasl.password = a=b \r\nclient.id=c".parse().unwrap();
        let text = |text: &str| Property::Text(text.to_owned());
        assert_eq!(
            properties.0,
            BTreeMap::from([("sasl.password".into(), text("a=b")), ("client.id".into(), text("c"))])
        );
        assert_eq!("a=b\nhunter2".parse::<Properties>().unwrap_err(), "line 2 is not name=value");
    }

    #[test]
    fn a_secret_is_never_shown() {
        let password = Property::Text("hunter2".to_owned());
        assert_eq!(password.redacted("sasl.password"), "<7 bytes>");
        assert_eq!(password.redacted("client.id"), "hunter2");
        let properties = Properties(BTreeMap::from([("sasl.password".to_owned(), password)]));
        let kafka = KafkaSection { properties, ..KafkaSection::default() };
        assert!(!format!("{kafka:?}").contains("hunter2"));
        assert!(!serde_json::to_string(&kafka).unwrap().contains("hunter2"));
    }

    #[test]
    fn client_properties_override_common_properties_and_defaults() {
        let kafka: KafkaSection = toml::from_str(
            "properties = { 'bootstrap.servers' = 'a:1', 'reconnect.backoff.ms' = 7, 'client.rack' = 'x' }\n\
             consumer = { 'client.id' = 'c', 'client.rack' = 'y' }\nproducer = { 'compression.type' = 'zstd' }",
        )
        .unwrap();
        let (producer, consumer) = (kafka.producer_properties().unwrap(), kafka.consumer_properties().unwrap());
        let value = |properties: &BTreeMap<String, String>, name: &str| properties.get(name).cloned();
        assert_eq!(value(&producer, "compression.type").as_deref(), Some("zstd"));
        assert_eq!(value(&producer, "client.rack").as_deref(), Some("x"));
        assert_eq!(value(&producer, "client.id"), None);
        assert_eq!(value(&consumer, "client.id").as_deref(), Some("c"));
        assert_eq!(value(&consumer, "client.rack").as_deref(), Some("y"));
    }
}
