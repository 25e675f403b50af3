//! Serves the runbooks of this version as one self-contained HTML page.

use std::sync::LazyLock;

use axum::http::header;
use axum::response::{Html, IntoResponse as _, Response};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

pub(super) const PATH: &str = "/runbooks";

const MARKDOWN: &str = include_str!("../../../../docs/operate/runbooks.md");

/// The style is inline because `/assets/` is not served with `http.page = false`.
const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>hotspare runbooks</title>
<style>
:root { color-scheme: light dark; font: 16px/1.55 system-ui, sans-serif; }
main { max-width: 52rem; margin: 0 auto; padding: 0 .75rem 4rem; overflow-wrap: break-word; }
h2 { margin-top: 2.5rem; border-bottom: 1px solid #8885; }
:target { scroll-margin-top: 1rem; background: #fb04; }
li { margin: .3rem 0; }
code { font: .875em ui-monospace, monospace; }
pre { padding: .75rem; white-space: pre-wrap; background: #8882; }
table { display: block; overflow-x: auto; border-collapse: collapse; }
th, td { padding: .3rem 1rem .3rem 0; text-align: left; border-bottom: 1px solid #8885; }
</style>
<main>
"#;

static HTML: LazyLock<String> = LazyLock::new(|| format!("{HEAD}{}</main>\n", render(MARKDOWN)));

pub(super) async fn serve() -> Response {
    let policy = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";
    ([(header::CONTENT_SECURITY_POLICY, policy)], Html(HTML.as_str())).into_response()
}

/// Gives each heading an anchor. A node serves no other documentation, so a link to another file becomes that file's path.
fn render(markdown: &str) -> String {
    let mut linked_file = None;
    let events = Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter();
    let events = events.filter_map(|(mut event, source)| {
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&markdown[source]).into()),
            Event::Start(Tag::Link { dest_url, .. }) if !dest_url.starts_with('#') && !dest_url.contains("://") => {
                linked_file = Some(source_path(dest_url));
                return None;
            }
            Event::End(TagEnd::Link) if linked_file.is_some() => {
                return linked_file.take().map(|path| Event::Text(format!(" ({path})").into()));
            }
            _ => {}
        }
        Some(event)
    });
    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events);
    html
}

/// The anchor that GitHub gives a heading, so that the same links work in the source tree and on a node.
fn anchor(heading: &str) -> String {
    let title = heading.replace(|letter: char| !letter.is_alphanumeric() && !" -_".contains(letter), "");
    title.trim().replace(' ', "-").to_lowercase()
}

/// Resolves a relative link to a path from the root of the source tree.
fn source_path(link: &str) -> String {
    let mut path = vec!["docs", "operate"];
    for part in link.split_once('#').map_or(link, |(file, _)| file).split('/') {
        if part == ".." {
            path.pop();
        } else {
            path.push(part);
        }
    }
    path.join("/")
}

#[cfg(test)]
mod tests {
    use hotspare_types::Problem;

    use super::*;

    fn assert_has_section(anchor: &str) {
        assert_eq!(HTML.matches(&format!(" id=\"{anchor}\"")).count(), 1, "sections with the anchor {anchor}");
    }

    #[test]
    fn every_problem_is_listed_and_has_a_section() {
        for problem in Problem::ALL {
            assert_has_section(problem.runbook());
            let code = serde_json::to_value(problem).unwrap();
            let row = format!("| [`{}`](#{}) | {:?} |", code.as_str().unwrap(), problem.runbook(), problem.severity());
            assert!(MARKDOWN.contains(&row.to_lowercase()), "the table of problem codes lacks {row}");
        }
        assert_eq!(MARKDOWN.matches("\n| [`").count(), Problem::ALL.len(), "a listed code no longer exists");
    }

    #[test]
    fn every_alert_has_a_section() {
        let rules = include_str!("../../../../deploy/prometheus/hotspare.yml");
        let alerts: Vec<_> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
        assert!(!alerts.is_empty());
        for alert in alerts {
            assert_has_section(&alert.to_lowercase());
        }
    }

    #[test]
    fn no_link_is_broken() {
        for link in HTML.split("href=\"#").skip(1) {
            assert_has_section(link.split_once('"').unwrap().0);
        }
        assert_eq!(
            render("[a](../operate/kafka.md#c), [d](#e)"),
            "<p>a (docs/operate/kafka.md), <a href=\"#e\">d</a></p>\n"
        );
    }
}
