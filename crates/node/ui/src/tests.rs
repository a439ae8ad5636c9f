//! The checks of the console's files that need no browser.

use flate2::bufread::GzDecoder;

use super::*;

fn text(name: &str) -> String {
    let compressed = find(name).unwrap_or_else(|| panic!("{name} is missing"));
    std::io::read_to_string(GzDecoder::new(compressed)).unwrap()
}

/// Returns the texts between each `start` and the next `end`.
fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).filter_map(move |rest| rest.split(end).next())
}

/// Resolves a relative reference in a file.
fn resolve(file: &str, reference: &str) -> String {
    let mut segments: Vec<_> = file.split('/').collect();
    segments.pop();
    for segment in reference.split('/') {
        match segment {
            "." => {}
            ".." => assert!(segments.pop().is_some(), "{file}: {reference} leaves the console"),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

#[test]
fn all_files_fit_into_124_kb() {
    let size: usize = FILES.iter().map(|(_, content)| content.len()).sum();
    assert!(size <= 124_000, "the compressed files have {size} bytes");
}

#[test]
fn every_referenced_file_exists() {
    for (name, _) in FILES {
        let text = text(name);
        for start in ["from \"", "import \"", "import(\"", "src=\"", "href=\"", "url(\""] {
            for reference in between(&text, start, "\"") {
                if [".js", ".css", ".svg"].iter().any(|end| reference.ends_with(end)) {
                    assert!(find(&resolve(name, reference)).is_some(), "{name}: {reference}");
                }
            }
        }
    }
}

#[test]
fn no_file_names_another_host() {
    for (name, _) in FILES {
        let text = text(name).replace("http://www.w3.org/2000/svg", "");
        assert!(!text.contains("http://") && !text.contains("https://"), "{name}");
    }
}

#[test]
fn the_index_has_a_base_and_no_inline_script_or_style() {
    let index = text("index.html");
    assert_eq!(index.matches(r#"<base href="./" />"#).count(), 1);
    for script in between(&index, "<script", "</script>") {
        assert!(script.contains(" src=") && script.ends_with('>'), "{script}");
    }
    assert!(!index.contains("<style"));
    for attribute in between(&index, "<", ">").flat_map(str::split_whitespace) {
        let is_handler = attribute.starts_with("on") && attribute.contains('=');
        assert!(!is_handler && !attribute.starts_with("style="), "{attribute}");
    }
}
