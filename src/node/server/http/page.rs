//! The status page. Its static files are compiled in, and its scripts load all data through the HTTP API.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{Uri, header};
use axum::response::{Html, IntoResponse, Response};

use super::Shared;
use super::error::HttpError;

const HTML: &str = include_str!("page/assets/index.html");

/// The files served under `/assets/`.
const ASSETS: [(&str, &str); 28] = [
    ("actions.js", include_str!("page/assets/actions.js")),
    ("action-request.js", include_str!("page/assets/action-request.js")),
    ("alarms.js", include_str!("page/assets/alarms.js")),
    ("alarm-events.js", include_str!("page/assets/alarm-events.js")),
    ("api.js", include_str!("page/assets/api.js")),
    ("banner.js", include_str!("page/assets/banner.js")),
    ("change.js", include_str!("page/assets/change.js")),
    ("device.js", include_str!("page/assets/device.js")),
    ("device-chart.js", include_str!("page/assets/device-chart.js")),
    ("device-row.js", include_str!("page/assets/device-row.js")),
    ("dom.js", include_str!("page/assets/dom.js")),
    ("feed.js", include_str!("page/assets/feed.js")),
    ("handover.js", include_str!("page/assets/handover.js")),
    ("history.js", include_str!("page/assets/history.js")),
    ("icon.svg", include_str!("page/assets/icon.svg")),
    ("nodes.js", include_str!("page/assets/nodes.js")),
    ("outages.js", include_str!("page/assets/outages.js")),
    ("page.js", include_str!("page/assets/page.js")),
    ("panel.js", include_str!("page/assets/panel.js")),
    ("partitions.js", include_str!("page/assets/partitions.js")),
    ("peers.js", include_str!("page/assets/peers.js")),
    ("place.js", include_str!("page/assets/place.js")),
    ("pointer.js", include_str!("page/assets/pointer.js")),
    ("readings.js", include_str!("page/assets/readings.js")),
    ("session.js", include_str!("page/assets/session.js")),
    ("sign.js", include_str!("page/assets/sign.js")),
    ("style.css", include_str!("page/assets/style.css")),
    ("text.js", include_str!("page/assets/text.js")),
];

/// Whether a path belongs to the static page, which needs no token.
pub(super) fn is_page_path(path: &str) -> bool {
    path == "/" || path.starts_with("/assets/")
}

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; frame-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) async fn page() -> Response {
    html(POLICY, HTML)
}

/// An empty document that may reach the other nodes. When this node fails, the page uses it to find a node that responds, and to
/// hand its token over. A policy is fixed once it is loaded, so the page loads this frame again when it learns of another node.
fn peers_frame(shared: &Shared) -> Response {
    let view = shared.source.view();
    let addresses = view.nodes.iter().filter_map(|node| node.report.as_ref()?.http_address.as_deref());
    html(&peers_policy(addresses), "<!doctype html><title>peers</title>")
}

fn html(policy: &str, text: &'static str) -> Response {
    ([(header::CONTENT_SECURITY_POLICY, policy), (header::REFERRER_POLICY, "no-referrer")], Html(text)).into_response()
}

fn peers_policy<'a>(addresses: impl Iterator<Item = &'a str>) -> String {
    let others: String = addresses.filter_map(origin).map(|origin| format!(" {origin}")).collect();
    format!(
        "default-src 'none'; img-src 'self'{others}; connect-src 'self'{others}; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'self'"
    )
}

/// Turns `http://a:7401/x` into `http://a:7401`. Returns `None` for origins that a CSP cannot express, such as IPv6
/// addresses.
fn origin(address: &str) -> Option<String> {
    let uri: Uri = address.parse().ok()?;
    let (scheme, authority) = (uri.scheme_str()?, uri.authority()?.as_str());
    let can_be_named = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:".contains(&byte);
    let fits = matches!(scheme, "http" | "https") && authority.bytes().all(can_be_named);
    fits.then(|| format!("{scheme}://{authority}"))
}

pub(super) async fn asset(State(shared): State<Arc<Shared>>, Path(name): Path<String>) -> Result<Response, HttpError> {
    if name == "peers.html" {
        return Ok(peers_frame(&shared));
    }
    let found = ASSETS.iter().find(|(known, _)| *known == name);
    let (_, text) = found.ok_or_else(|| HttpError::not_found(format!("there is nothing at /assets/{name}")))?;
    let kind = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "image/svg+xml",
    };
    Ok(([(header::CONTENT_TYPE, kind)], *text).into_response())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    #[test]
    fn every_file_is_served_and_all_are_small() {
        let folder = hotspare_types::testing::repository_root().join("src/node/server/http/page/assets");
        let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let served = ASSETS.iter().map(|(name, _)| (*name).to_owned()).chain(["index.html".to_owned()]);
        assert_eq!(files.collect::<BTreeSet<_>>(), served.collect::<BTreeSet<_>>());
        let bytes = HTML.len() + ASSETS.iter().map(|(_, text)| text.len()).sum::<usize>();
        assert!(bytes < 150 * 1024, "{bytes} bytes");
    }

    #[test]
    fn the_policy_names_other_nodes_and_nothing_that_would_widen_it() {
        let addresses =
            ["http://a-1.plant:7401/", "https://10.0.0.1:7401", "http://[::1]:7401", "http://x;script-src *", "a:7401"];
        let policy = peers_policy(addresses.into_iter());
        assert!(
            policy.contains("img-src 'self' http://a-1.plant:7401 https://10.0.0.1:7401; connect-src 'self' http://a-1.plant:7401 https://10.0.0.1:7401;"),
            "{policy}"
        );
    }
}
