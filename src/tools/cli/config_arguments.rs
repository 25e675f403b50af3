//! The flags that name a configuration.

use std::path::{Path, PathBuf};

use hotspare_api::Exit;
use hotspare_config::Config;
use hotspare_verify::librdkafka;

use crate::failure::Failure;

#[derive(clap::Args)]
pub(crate) struct ConfigArguments {
    /// The configuration file.
    #[arg(long, value_name = "FILE", default_value = hotspare_config::DEFAULT_PATH, global = true)]
    pub config: PathBuf,
    /// Override a setting of the file and the environment, for example `failover.suspect_after=400ms`.
    #[arg(long = "set", value_name = "KEY=VALUE", global = true)]
    pub sets: Vec<String>,
}

impl ConfigArguments {
    /// Whether the user has named no file, and the default one does not exist.
    pub(crate) fn is_absent(&self) -> bool {
        self.config == Path::new(hotspare_config::DEFAULT_PATH) && !self.config.exists()
    }

    pub(crate) fn load(&self) -> Result<Config, Failure> {
        librdkafka::load_config(&self.config, &self.sets).map_err(|errors| Failure::new(Exit::Usage, errors))
    }
}
