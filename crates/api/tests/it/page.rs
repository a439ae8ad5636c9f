//! `docs/http-api.md` lists every endpoint.

#[test]
fn the_page_lists_every_endpoint() {
    let page = include_str!("../../../../docs/http-api.md");
    for (method, path) in api::endpoints() {
        // The page shows the usual method of those that accept any.
        let is_listed = match method {
            "ANY" => {
                ["GET", "PUT"].iter().any(|usual| page.contains(&format!("| `{usual} {path}` *")))
            }
            _ => page.contains(&format!("| `{method} {path}`")),
        };
        assert!(is_listed, "docs/http-api.md has no row for {method} {path}");
    }
}
