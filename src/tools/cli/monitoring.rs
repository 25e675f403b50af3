//! `hotspare monitoring`.

use std::io::Write;
use std::path::Path;

use hotspare_api::Exit;

use crate::failure::{CommandResult, Failure};

const FILES: [(&str, &str); 6] = [
    ("prometheus/hotspare.yml", include_str!("../../../deploy/helm/hotspare/files/rules.yml")),
    ("prometheus/slo.example.yml", include_str!("../../../deploy/prometheus/slo.example.yml")),
    ("grafana/hotspare-overview.json", include_str!("../../../deploy/helm/hotspare/files/hotspare-overview.json")),
    ("grafana/hotspare-partitions.json", include_str!("../../../deploy/helm/hotspare/files/hotspare-partitions.json")),
    ("grafana/hotspare-pipeline.json", include_str!("../../../deploy/helm/hotspare/files/hotspare-pipeline.json")),
    ("grafana/hotspare-drills.json", include_str!("../../../deploy/helm/hotspare/files/hotspare-drills.json")),
];

pub(crate) fn run(folder: &Path, out: &mut dyn Write) -> CommandResult {
    for (name, text) in FILES {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(folder))
            .and_then(|()| std::fs::write(&path, text))
            .map_err(|error| Failure::other(format!("cannot write {}: {error}", path.display())))?;
        writeln!(out, "{}", path.display())?;
    }
    Ok(Exit::Done)
}
