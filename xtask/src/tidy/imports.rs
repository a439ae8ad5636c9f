//! Finds the paths by which a Rust source names other modules of its crate: those from `crate` or `super`.

/// A path that a source names.
pub(super) struct Import<'a> {
    pub(super) line: usize,
    /// Its names from the crate's root on. A group such as `{a, b}` gives one import for each member.
    pub(super) path: Vec<&'a str>,
}

/// Returns the imports of a source. `module` is the path of its file from the crate's root.
pub(super) fn find<'a>(source: &'a str, module: &[&'a str]) -> Vec<Import<'a>> {
    let mut reader = Reader { words: words(source), position: 0, imports: Vec::new() };
    // For each open brace, the name of its module if it is that of one.
    let mut braces = Vec::new();
    while reader.position < reader.words.len() {
        if reader.is_at_path() {
            let inline_modules = braces.iter().flatten();
            reader.read_path(module.iter().chain(inline_modules).copied().collect());
            continue;
        }
        if reader.word(0) == "{" {
            braces.push((reader.word(-2) == "mod").then(|| reader.word(-1)));
        } else if reader.word(0) == "}" {
            braces.pop();
        }
        reader.position += 1;
    }
    reader.imports
}

struct Reader<'a> {
    words: Vec<(usize, &'a str)>,
    position: usize,
    imports: Vec<Import<'a>>,
}

impl<'a> Reader<'a> {
    /// Returns the word at a distance from the current one; an empty one beyond either end.
    fn word(&self, distance: isize) -> &'a str {
        let word = self.position.checked_add_signed(distance).and_then(|at| self.words.get(at));
        word.map_or("", |(_, text)| text)
    }

    fn is_at_path(&self) -> bool {
        let is_visibility = self.word(-2) == "(" && self.word(-1) == "in";
        matches!(self.word(0), "crate" | "super")
            && matches!(self.word(1), "::" | "as")
            && self.word(-1) != "::"
            && !is_visibility
    }

    /// Reads a path that continues `path`, or a group of them.
    fn read_path(&mut self, mut path: Vec<&'a str>) {
        while let Some(&(line, word)) = self.words.get(self.position) {
            self.position += 1;
            match word {
                "{" => return self.read_group(&path),
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                "self" => {}
                name => path.push(name),
            }
            if self.word(0) != "::" {
                return self.imports.push(Import { line, path });
            }
            self.position += 1;
        }
    }

    fn read_group(&mut self, path: &[&'a str]) {
        loop {
            match self.word(0) {
                "}" | "" => break,
                "," => self.position += 1,
                "as" => self.position += 2,
                _ => self.read_path(path.to_vec()),
            }
        }
        self.position += 1;
    }
}

/// Returns the identifiers and the single marks of a source, each with its line. It skips comments and strings.
fn words(source: &str) -> Vec<(usize, &str)> {
    let (mut words, mut rest, mut line) = (Vec::new(), source, 1);
    while !rest.is_empty() {
        let (word, after) = rest.split_at(word_length(rest));
        if !word.trim().is_empty() && !word.starts_with("//") && !word.contains('"') {
            words.push((line, word));
        }
        line += word.matches('\n').count();
        rest = after;
    }
    words
}

/// Returns the length of the comment, literal, identifier or mark with which a text begins.
fn word_length(text: &str) -> usize {
    let through = |from: usize, end: &str| {
        text[from..].find(end).map_or(text.len(), |at| from + at + end.len())
    };
    let is_in_name = |it: char| it.is_alphanumeric() || it == '_';
    match text.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'r', b'#', b'"', ..] => through(3, "\"#"),
        [b'b', b'r', b'#', b'"', ..] => through(4, "\"#"),
        [b'\'', b'\\', _, ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => 3,
        [b'"', ..] => {
            let mut is_escaped = true;
            let end = text.bytes().position(|byte| {
                let ends = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                ends
            });
            end.map_or(text.len(), |at| at + 1)
        }
        [b':', b':', ..] => 2,
        _ if text.starts_with(is_in_name) => text.find(|it| !is_in_name(it)).unwrap_or(text.len()),
        _ => text.ceil_char_boundary(1),
    }
}
