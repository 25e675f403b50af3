//! Kafka connection flags for commands that run without a configuration file.

use std::path::PathBuf;

use hotspare_config::KafkaSection;
use hotspare_types::text_file;

const DEFAULT_ADDRESS: &str = "127.0.0.1:9092";
const ADDRESS: &str = "bootstrap.servers";

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct KafkaArgs {
    /// Address HOST:PORT of a broker [default: the one in --kafka-properties, otherwise 127.0.0.1:9092].
    #[arg(long, value_name = "ADDR")]
    pub kafka: Option<String>,
    /// File with librdkafka properties for TLS or SASL, one NAME=VALUE per line.
    #[arg(long, value_name = "FILE")]
    pub kafka_properties: Option<PathBuf>,
}

impl KafkaArgs {
    pub(super) fn is_given(&self) -> bool {
        self.kafka.is_some() || self.kafka_properties.is_some()
    }

    pub(super) fn section(&self) -> Result<KafkaSection, String> {
        let mut kafka = KafkaSection::default();
        if let Some(path) = &self.kafka_properties {
            let lines = text_file::read(path).map_err(|error| error.to_string());
            let properties = lines.and_then(|lines| lines.parse());
            kafka.properties = properties.map_err(|error| format!("--kafka-properties {}: {error}", path.display()))?;
        }
        match &self.kafka {
            Some(address) => kafka.properties.set(ADDRESS, address),
            None if kafka.properties.get(ADDRESS).is_none() => kafka.properties.set(ADDRESS, DEFAULT_ADDRESS),
            None => {}
        }
        Ok(kafka)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_overrides_the_file_and_the_file_overrides_the_default() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("client.properties");
        let address = |kafka: Option<&str>, file: Option<&PathBuf>| {
            let args = KafkaArgs { kafka: kafka.map(str::to_owned), kafka_properties: file.cloned() };
            args.section().map(|kafka| kafka.properties.get(ADDRESS).unwrap().read(ADDRESS).unwrap())
        };
        assert!(address(None, Some(&file)).unwrap_err().contains("client.properties"));
        std::fs::write(&file, "bootstrap.servers=b:2\n").unwrap();
        assert_eq!(address(Some("a:1"), Some(&file)).unwrap(), "a:1");
        assert_eq!(address(None, Some(&file)).unwrap(), "b:2");
        assert_eq!(address(None, None).unwrap(), DEFAULT_ADDRESS);
    }
}
