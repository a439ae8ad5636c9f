//! Draws the CPU time of some rows as bars, each row with a scale of its own.

use super::figures::{Figure, Figures, OURS};

/// The row and the title of each panel. Two stand side by side.
const PANELS: [(&str, &str); 6] = [
    ("get", "Read a key, 64 connections"),
    ("lone-get", "Read a key, one connection"),
    ("put", "Write a key, 64 connections"),
    ("lone-put", "Write a key, one connection"),
    ("health", "Health of 100 instances"),
    ("dns", "DNS lookup"),
];

/// Sizes in pixels.
const PANEL_WIDTH: usize = 360;
const NAMES_WIDTH: usize = 112;
const LINE_HEIGHT: usize = 20;
const TOP: usize = 62;
const LONGEST_BAR: f64 = 190.0;

/// Returns an SVG image. It has a background of its own, so that it is readable on light and on dark pages.
pub(super) fn draw(figures: &Figures) -> String {
    const TITLE: &str = "CPU time of all processes for one request, in µs (shorter is better)";
    let panel_height = (figures.peers("requests").count() + 3) * LINE_HEIGHT;
    let (width, height) = (2 * PANEL_WIDTH, TOP + PANELS.len() / 2 * panel_height - LINE_HEIGHT);
    let mut lines = vec![
        format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="13" fill="#222">"##
        ),
        format!("<title>{TITLE}</title>"),
        format!(r##"<rect width="{width}" height="{height}" rx="8" fill="#fff"/>"##),
        format!(r#"<text x="16" y="28" font-size="15">{TITLE}</text>"#),
    ];
    for (at, (row, title)) in PANELS.into_iter().enumerate() {
        let (x, y) = (at % 2 * PANEL_WIDTH, TOP + at / 2 * panel_height);
        lines.push(format!(r#"<g transform="translate({x} {y})">"#));
        lines.push(format!(r#"<text x="16" font-weight="bold">{title}</text>"#));
        lines.extend(bars(figures, row));
        lines.push("</g>".to_owned());
    }
    lines.join("\n") + "\n</svg>\n"
}

fn bars(figures: &Figures, row: &str) -> Vec<String> {
    let all = [OURS]
        .into_iter()
        .chain(figures.peers("requests"))
        .map(|name| (name, figures.get(row, name)));
    let all = Vec::from_iter(all.filter(|(_, figure)| *figure != Figure::Absent));
    let value = |figure| if let Figure::Measured(value) = figure { value } else { 0.0 };
    let largest = all.iter().map(|(_, figure)| value(*figure)).fold(f64::MIN_POSITIVE, f64::max);
    let mut lines = Vec::new();
    for (at, (name, figure)) in all.into_iter().enumerate() {
        let (y, length) = ((at + 1) * LINE_HEIGHT, value(figure) / largest * LONGEST_BAR);
        lines.push(format!(r#"<text x="16" y="{y}">{name}</text>"#));
        if length > 0.0 {
            let (top, color) = (y - 12, if name == OURS { "#1d4ed8" } else { "#9ca3af" });
            lines.push(format!(
                r#"<rect x="{NAMES_WIDTH}" y="{top}" height="14" width="{length:.1}" fill="{color}"/>"#
            ));
        }
        let x = NAMES_WIDTH as f64 + length + 5.0;
        lines.push(format!(r#"<text x="{x:.1}" y="{y}">{figure}</text>"#));
    }
    lines
}
