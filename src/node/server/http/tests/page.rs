use super::{Server, fixture};
use crate::http::ServerOptions;
use hotspare_config::sections::ReadAccess;

#[test]
fn the_page_needs_no_token_and_may_load_nothing_but_its_own_files() {
    let server = Server::start(ServerOptions { read: ReadAccess::Token, ..fixture::options() });
    let page = server.get("/");
    assert!(page.status == 200 && page.head.contains("content-type: text/html"), "{}", page.head);
    assert!(page.head.contains("default-src 'none'; script-src 'self';"), "{}", page.head);
    let frame = server.get("/assets/peers.html");
    assert!(frame.head.contains(" http://hotspare-0:7401"), "another node may take over: {}", frame.head);
    assert!(!page.head.contains("hotspare-0") && !frame.head.contains("script-src"), "{}", frame.head);
    for (asset, kind) in [("page.js", "text/javascript"), ("style.css", "text/css"), ("icon.svg", "image/svg+xml")] {
        let response = server.get(&format!("/assets/{asset}"));
        assert!(response.status == 200 && response.head.contains(kind), "{asset}: {}", response.head);
    }
    assert_eq!(server.get("/assets/other").status, 404);
    assert_eq!(server.get("/v1/status").status, 403, "without a file of tokens nobody may");
}

#[test]
fn a_page_that_is_not_wanted_is_not_there() {
    let server = Server::start(ServerOptions { page: false, ..fixture::options() });
    assert_eq!([server.get("/").status, server.get("/assets/page.js").status], [404, 404]);
    assert_eq!(server.get("/v1/status").status, 200);
}

#[test]
fn the_runbooks_need_neither_a_token_nor_the_status_page() {
    let server = Server::start(ServerOptions { page: false, read: ReadAccess::Token, ..fixture::options() });
    let response = server.get("/runbooks");
    assert!(response.status == 200 && response.head.contains("content-type: text/html"), "{}", response.head);
    assert!(response.body.contains(r#"<h2 id="hotsparenoactive">HotspareNoActive</h2>"#));
}
