mod edits;
mod files;
mod summaries;
mod versions;

use std::sync::Arc;

use hotspare_windows::devices::Schema;
use hotspare_windows::settings::Settings;

fn schema() -> Arc<Schema> {
    let text = "input.topic = 't'\nwindow.size = '1h'\n[devices]\nkey = 'serial'\ncolumns = { site = '', limit = -15.0, off = false }";
    Arc::clone(Settings::from_toml(text).unwrap().devices().unwrap())
}
