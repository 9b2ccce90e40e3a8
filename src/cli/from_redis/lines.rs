//! Reads the lines of a `redis.conf` or of an ACL file, with those of the files that it includes.
//!
//! Invariant: a line that redis-server could not split is an error with its place. No error repeats a line, because it
//! may have a password. The depth of inclusions and the number of lines are bounded.

use std::path::{Path, PathBuf};

use crate::cli::options::given::Place;
use crate::cli::options::input;
use crate::command::glob::Pattern;
use crate::protocol::resp::inline::next_word;

const DEPTH_MAX: usize = 8;
const LINES_MAX: usize = 100_000;

/// The maximum length of a file's name on Linux.
const NAME_BYTES_MAX: usize = 255;

/// A line that is no comment. Its name is in small letters.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) place: Place,
    pub(super) name: String,
    pub(super) values: Vec<String>,
}

/// Adds the lines of a file, which `depth` others include.
pub(super) fn read(path: &Path, depth: usize, lines: &mut Vec<Line>) -> Result<(), String> {
    let file = path.display().to_string();
    let text = input::read(path).map_err(|error| format!("cannot read {file}: {error}"))?;
    for line in split(&file, &text)? {
        let refused = |why: &str| format!("{}: {why}", line.place);
        match (&line.name[..], &line.values[..]) {
            _ if lines.len() == LINES_MAX => return Err(refused("the files have too many lines")),
            ("include", _) if depth == DEPTH_MAX => return Err(refused("the files include each other")),
            ("include" | "aclfile", [name]) if !name.is_empty() => {
                for path in matching(&near(path, name)) {
                    read(&path, depth + 1, lines).map_err(|why| refused(&why))?;
                }
            }
            _ => {}
        }
        lines.push(line);
    }
    Ok(())
}

/// A file that another one names. Files that were copied from their machine are also looked for beside each other.
fn near(naming: &Path, name: &str) -> PathBuf {
    let (named, directory) = (Path::new(name), naming.parent().unwrap_or(Path::new("")));
    let places = [named.into(), directory.join(named), directory.join(named.file_name().unwrap_or_default())];
    places
        .into_iter()
        .find(|place| matching(place).iter().any(|it| it.is_file()))
        .unwrap_or_else(|| named.into())
}

/// The files that a name with wildcards stands for, in their order. Any other name stands for itself.
fn matching(path: &Path) -> Vec<PathBuf> {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    let Some(pattern) =
        name.iter().any(|byte| b"*?[".contains(byte)).then(|| Pattern::new(name, NAME_BYTES_MAX))
    else {
        return vec![path.into()];
    };
    let entries = crate::backup::directory_of(path).read_dir().into_iter().flatten().flatten();
    let mut paths: Vec<_> =
        entries.filter(|it| pattern.matches(it.file_name().as_encoded_bytes())).map(|it| it.path()).collect();
    paths.sort();
    paths
}

/// Splits a text into lines and words. Comments may be in any encoding.
pub(super) fn split(file: &str, text: &[u8]) -> Result<Vec<Line>, String> {
    if text.contains(&0) {
        return Err(format!("{file} is not a text: is it the right file?"));
    }
    let (end, mut lines) = (if text.contains(&b'\n') { b'\n' } else { b'\r' }, Vec::new());
    for (line, mut rest) in (1..).zip(text.split(|byte| *byte == end)) {
        let (place, mut words, mut bytes) = (Place::Line { file: file.into(), line }, Vec::new(), Vec::new());
        if rest.trim_ascii_start().starts_with(b"#") {
            continue;
        }
        while let Some(word) =
            next_word(&mut rest, &mut bytes).map_err(|_| format!("{place}: a quote is not closed"))?
        {
            let word = String::from_utf8(bytes[word].into());
            words.push(word.map_err(|_| format!("{place}: the line is not UTF-8: save the file as UTF-8"))?);
        }
        let Some((name, values)) = words.split_first() else { continue };
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
            return Err(format!(
                "{place}: expected the name of a setting, and then a plain space and its value"
            ));
        }
        lines.push(Line { place, name: name.to_ascii_lowercase(), values: values.into() });
    }
    Ok(lines)
}
