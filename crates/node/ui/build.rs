//! Compresses the files of `web/`, and generates their table and digest.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::{env, fs};

use flate2::Compression;
use flate2::write::GzEncoder;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=web");
    let mut names = Vec::new();
    list_files("", &mut names)?;
    names.sort();
    let mut digest = DefaultHasher::new();
    let mut table = String::new();
    for name in names {
        let content = minified(&fs::read_to_string(Path::new("web").join(&name))?);
        (&name, &content).hash(&mut digest);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(content.as_bytes())?;
        table += &format!("({name:?}, b\"{}\"),\n", encoder.finish()?.escape_ascii());
    }
    println!("cargo::rustc-env=UI_DIGEST={:016x}", digest.finish());
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    fs::write(out.join("files.rs"), format!("&[\n{table}]"))
}

/// Removes indentation and the comments that begin a line, which are a fifth of the compressed size. Line numbers stay.
///
/// It knows no syntax, so no string of the console may span lines.
fn minified(mut source: &str) -> String {
    let mut result = String::new();
    while let Some(line) = source.split_inclusive('\n').next() {
        let length = match source.split_once("*/").filter(|_| line.trim_start().starts_with("/**"))
        {
            Some((comment, _)) => {
                result.extend(comment.matches('\n'));
                comment.len() + "*/".len()
            }
            None if line.trim_start().starts_with("// ") => {
                result.push('\n');
                line.len()
            }
            None => {
                result.push_str(line.trim_start_matches(' '));
                line.len()
            }
        };
        source = &source[length..];
    }
    result
}

/// Adds the paths of the files below a directory of `web/`, except hidden ones.
fn list_files(directory: &str, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(Path::new("web").join(directory))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            list_files(&format!("{directory}{name}/"), names)?;
        } else {
            names.push(format!("{directory}{name}"));
        }
    }
    Ok(())
}
