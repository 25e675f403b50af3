//! Warnings about valid settings that expose secrets or have no effect.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::Config;
use crate::sections::{Property, Sections};

/// Kafka properties that hold the path of a private key.
const KEY_FILES: [&str; 2] = ["ssl.key.location", "ssl.keystore.location"];

impl Config {
    /// One warning for each secret that others can read on disk or on the network, and for each likely mistake in the mapping, the
    /// outputs and the alarms.
    #[must_use]
    pub fn risks(&self) -> Vec<String> {
        let secrets = secret_files(self).into_iter().filter(|(_, path)| is_world_readable(path));
        let on_disk = secrets.map(|(key, path)| {
            let path = path.display();
            format!("{key}: every user of this machine can read {path}. Repair: chmod o= {path}")
        });
        on_disk.chain(plain_tokens(self)).chain(self.settings().warnings(None)).collect()
    }
}

/// Warns if tokens cross the network in plain HTTP. Without tokens the API is public and read-only, so nothing can
/// leak.
fn plain_tokens(sections: &Sections) -> Option<String> {
    let listen = sections.http.listen.parse::<SocketAddr>().ok().filter(|address| !address.ip().is_loopback())?;
    let is_plain = sections.tls.http_cert.as_os_str().is_empty();
    let has_tokens = !sections.auth.tokens_file.as_os_str().is_empty();
    (is_plain && has_tokens).then(|| {
        format!(
            "http.listen: tokens are sent to {listen} in plain HTTP, so an eavesdropper can steal them. Repair: set tls.http_cert \
             and tls.http_key, or http.listen = \"127.0.0.1:{}\"",
            listen.port()
        )
    })
}

fn secret_files(sections: &Sections) -> Vec<(String, &Path)> {
    let (auth, tls) = (&sections.auth, &sections.tls);
    let own =
        [("auth.tokens_file", &auth.tokens_file), ("tls.http_key", &tls.http_key), ("tls.peer_key", &tls.peer_key)];
    let own = own.into_iter().map(|(key, path)| (key.to_owned(), path.as_path()));
    let kafka = sections.kafka.tables().into_iter().flat_map(|(table, properties)| {
        properties.iter().filter_map(move |(name, property)| match property {
            Property::File(path) => Some((format!("{table}.{name}"), path.as_path())),
            Property::Text(path) if KEY_FILES.contains(&name) => Some((format!("{table}.{name}"), Path::new(path))),
            Property::Text(_) => None,
        })
    });
    own.chain(kafka).collect()
}

/// Whether the file is world-readable and all its parent directories are world-searchable.
fn is_world_readable(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let permits = |path: &Path, right: u32| fs::metadata(path).is_ok_and(|metadata| metadata.mode() & right != 0);
    permits(&path, 0o004) && path.ancestors().skip(1).all(|folder| permits(folder, 0o001))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use crate::load;

    fn risks(sets: &[&str]) -> String {
        let minimal =
            ["cluster.name=plant", "cluster.expected_slots=a,b,c", "kafka.properties.bootstrap.servers=k:9092"];
        let sets: Vec<String> =
            minimal.iter().chain(&["input.topic=iot"]).chain(sets).map(|set| (*set).to_owned()).collect();
        load(None, std::iter::empty(), &sets).unwrap().risks().join("\n")
    }

    #[test]
    fn tokens_in_plain_http_are_a_risk_beyond_this_host() {
        let (tokens, listen) = ("auth.tokens_file=/nowhere", "http.listen=0.0.0.0:7401");
        assert!(risks(&[tokens, listen]).contains("set tls.http_cert and tls.http_key"));
        assert_eq!(risks(&[tokens]), "");
        assert_eq!(risks(&[listen]), "");
        assert_eq!(risks(&[tokens, listen, "tls.http_cert=/c", "tls.http_key=/k"]), "");
    }

    #[test]
    fn a_secret_that_every_user_can_read_is_a_risk() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("secret");
        std::fs::write(&file, "x").unwrap();
        let tokens = format!("auth.tokens_file={}", file.display());
        let set = |path: &std::path::Path, mode| std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        set(&file, 0o644);
        set(folder.path(), 0o700);
        assert_eq!(risks(&[&tokens]), "", "nobody else comes into the folder");
        set(folder.path(), 0o755);
        let found = risks(&[&tokens, &format!("kafka.properties.ssl.key.location={}", file.display())]);
        assert!(found.contains(&format!("Repair: chmod o= {}", file.display())), "{found}");
        assert!(
            found.contains("auth.tokens_file: ") && found.contains("kafka.properties.ssl.key.location: "),
            "{found}"
        );
        // A group-readable file gives no warning, because Kubernetes mounts secrets that way.
        set(&file, 0o440);
        assert_eq!(risks(&[&tokens]), "");
    }
}
