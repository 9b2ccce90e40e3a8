//! Reads the lines of a `redis.conf` or of an ACL file, with those of the files that it names, in the order of Redis.
//!
//! Invariant: a line that redis-server could not split is an error with its place. No error repeats a line, because it
//! may have a password. The depth of inclusions and the number of lines are bounded.

use std::path::{Component, Path, PathBuf};

use crate::options::given::Place;
use crate::options::input;
use annulus_protocol::codec::resp::inline::next_word;
use annulus_value::glob::Pattern;

const DEPTH_MAX: usize = 8;
const LINES_MAX: usize = 100_000;

/// The maximum length of a file's name on Linux.
const NAME_BYTES_MAX: usize = 255;

/// A line that is no comment. Its name is in small letters.
#[derive(Debug)]
pub(super) struct Line {
    /// Its position among the lines of all files.
    pub(super) index: usize,
    pub(super) place: Place,
    pub(super) name: String,
    pub(super) values: Vec<String>,
}

impl Line {
    /// An error about a setting that is known.
    pub(super) fn error(&self, why: &str) -> String {
        format!("{}: {}: {why}", self.place, self.name)
    }

    /// Its only value.
    pub(super) fn value(&self) -> Result<&str, String> {
        match &self.values[..] {
            [value] => Ok(value),
            [] => Err(self.error("the value is missing")),
            _ => Err(self.error("expected one value; a comment needs a line of its own")),
        }
    }

    /// The one of these words that its value is.
    pub(super) fn choice(&self, words: &[&'static str]) -> Result<&'static str, String> {
        let value = self.value()?;
        let found = words.iter().copied().find(|word| value.eq_ignore_ascii_case(word));
        found.ok_or_else(|| self.error(&format!("expected {}", words.join(" or "))))
    }
}

/// How the words of a file are written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Configuration,
    /// Only spaces separate words, and quotes are plain characters.
    Acl,
}

/// All lines that a server reads.
#[derive(Default)]
pub(super) struct Source {
    pub(super) lines: Vec<Line>,
    /// The working directory of the server, which each `dir` changes.
    pub(super) directory: PathBuf,
    /// Whether there is only an ACL file, so that the other settings are unknown.
    pub(super) has_only_users: bool,
}

impl Source {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        Self::of(path, &text_of(path)?)
    }

    /// The lines of the file at `path`, which has this text.
    pub(super) fn of(path: &Path, text: &[u8]) -> Result<Self, String> {
        let syntax = syntax_of(path, text)?;
        let mut source = Self { has_only_users: syntax == Syntax::Acl, ..Self::default() };
        source.add(path, split(path, text, syntax)?, 0)?;
        if let Some(line) = source.given("aclfile")? {
            if let Some(user) = source.last("user") {
                return Err(user.error("Redis takes users from here or from an aclfile: move the line there"));
            }
            let naming = if let Place::Line { file, .. } = &line.place { Path::new(file) } else { path };
            let name = Path::new(line.value()?);
            let file = source.places(naming, name).find(|it| it.is_file()).unwrap_or_else(|| name.into());
            let text = text_of(&file).map_err(|why| line.error(&why))?;
            source.add(&file, split(&file, &text, Syntax::Acl)?, 0)?;
        }
        Ok(source)
    }

    pub(super) fn all(&self, name: &'static str) -> impl DoubleEndedIterator<Item = &Line> {
        self.lines.iter().filter(move |line| line.name == name)
    }

    /// The line that counts for a setting.
    pub(super) fn last(&self, name: &'static str) -> Option<&Line> {
        self.all(name).next_back()
    }

    /// The same for a setting that an empty value switches off.
    pub(super) fn given(&self, name: &'static str) -> Result<Option<&Line>, String> {
        self.last(name).map_or(Ok(None), |line| Ok((!line.value()?.is_empty()).then_some(line)))
    }

    /// The value of a setting among these words, of which the first is its default.
    pub(super) fn choice(&self, name: &'static str, words: &[&'static str]) -> Result<&'static str, String> {
        self.all(name).try_fold(words[0], |_, line| line.choice(words))
    }

    /// Adds the lines of a file, which `depth` others include.
    fn add(&mut self, path: &Path, lines: Vec<Line>, depth: usize) -> Result<(), String> {
        for line in lines {
            match &line.name[..] {
                _ if self.lines.len() >= LINES_MAX => {
                    return Err(format!("{}: the files have too many lines", line.place));
                }
                "include" if depth == DEPTH_MAX => return Err(line.error("the files include each other")),
                "include" => {
                    self.include(path, Path::new(line.value()?), depth).map_err(|why| line.error(&why))?;
                }
                "dir" => self.directory.push(line.value()?),
                _ => {}
            }
            self.lines.push(Line { index: self.lines.len(), ..line });
        }
        Ok(())
    }

    fn include(&mut self, naming: &Path, name: &Path, depth: usize) -> Result<(), String> {
        let mut found = self.places(naming, name).filter_map(|place| matching(&place)).peekable();
        // Files that are missing here could hold the password, so they do not count as empty.
        found
            .peek()
            .ok_or_else(|| format!("cannot read {}: copy it here, or remove the line", name.display()))?;
        for file in found.find(|files| !files.is_empty()).unwrap_or_default() {
            self.add(&file, split(&file, &text_of(&file)?, Syntax::Configuration)?, depth + 1)?;
        }
        Ok(())
    }

    /// Where a file may be that another one names: where Redis looks, and then beside the other file, because both may
    /// have been copied from their machine.
    fn places(&self, naming: &Path, name: &Path) -> impl Iterator<Item = PathBuf> + use<> {
        let beside = naming.parent().unwrap_or(Path::new(""));
        let parts: Vec<_> = name.components().collect();
        let ends = (0..parts.len()).filter(|start| *start == 0 || !has_wildcards(parts[*start]));
        let copies: Vec<_> = ends.map(|start| beside.join(PathBuf::from_iter(&parts[start..]))).collect();
        [self.directory.join(name)].into_iter().chain(copies)
    }
}

fn text_of(path: &Path) -> Result<Vec<u8>, String> {
    input::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn has_wildcards(part: Component<'_>) -> bool {
    part.as_os_str().as_encoded_bytes().iter().any(|byte| b"*?[".contains(byte))
}

/// The files that a path stands for, in their order; `None` if the file, or the directory of a wildcard, is not there.
fn matching(path: &Path) -> Option<Vec<PathBuf>> {
    if !path.components().any(has_wildcards) {
        return path.exists().then(|| vec![path.into()]);
    }
    let mut paths = vec![PathBuf::new()];
    for part in path.components() {
        if !has_wildcards(part) {
            paths.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        // As in a shell, `[!a]` negates, and no wildcard matches the dot of a hidden file.
        let text = part.as_os_str().to_string_lossy().replace("[!", "[^");
        let pattern = Pattern::new(text.as_bytes(), NAME_BYTES_MAX);
        let fits = |name: &[u8]| pattern.matches(name) && name.starts_with(b".") == text.starts_with('.');
        for directory in std::mem::take(&mut paths).iter().filter(|it| !it.is_file()) {
            let names = Path::new(".").join(directory).read_dir().ok()?.flatten().map(|it| it.file_name());
            paths.extend(names.filter(|it| fits(it.as_encoded_bytes())).map(|name| directory.join(name)));
        }
    }
    paths.retain(|path| path.is_file());
    paths.sort();
    Some(paths)
}

/// The syntax of the file that the operator has named.
fn syntax_of(path: &Path, text: &[u8]) -> Result<Syntax, String> {
    let has_extension = |name| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(name));
    let users = split(path, text, Syntax::Acl).unwrap_or_default();
    if users.is_empty() || has_extension("conf") {
        return Ok(Syntax::Configuration);
    }
    match users.iter().find(|line| line.values.iter().any(|word| word.contains(['"', '\'']))) {
        Some(line) if !has_extension("acl") => {
            Err(line.error("quotes are plain characters only in an ACL file: name this file *.acl or *.conf"))
        }
        _ => Ok(Syntax::Acl),
    }
}

/// The words of a line; `None` if a quote is not closed.
fn words_of(mut line: &[u8], syntax: Syntax) -> Option<Vec<Vec<u8>>> {
    if syntax == Syntax::Acl {
        let words = line.split(|byte| *byte == b' ').map(<[u8]>::trim_ascii);
        return Some(words.filter(|word| !word.is_empty()).map(Vec::from).collect());
    }
    let mut words = Vec::new();
    let mut bytes = Vec::new();
    while let Some(word) = next_word(&mut line, &mut bytes).ok()? {
        words.push(bytes[word].into());
    }
    Some(words)
}

/// Splits a text into lines and words. Comments may be in any encoding.
fn split(path: &Path, text: &[u8], syntax: Syntax) -> Result<Vec<Line>, String> {
    let file = path.display().to_string();
    if text.contains(&0) {
        return Err(format!("{file} is not a text: is it the right file?"));
    }
    let end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut lines = Vec::new();
    for (line, bytes) in (1..).zip(text.split(|byte| *byte == end)) {
        let place = Place::Line { file: file.clone(), line };
        if bytes.trim_ascii_start().starts_with(b"#") {
            continue;
        }
        let words = words_of(bytes, syntax).ok_or_else(|| format!("{place}: a quote is not closed"))?;
        let words: Result<Vec<_>, _> = words.into_iter().map(String::from_utf8).collect();
        let words = words.map_err(|_| format!("{place}: the line is not UTF-8: save the file as UTF-8"))?;
        let Some((name, values)) = words.split_first() else { continue };
        if syntax == Syntax::Acl && name != "user" {
            return Err(format!("{place}: expected the word user, and then a plain space and a name"));
        }
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
            return Err(format!(
                "{place}: expected the name of a setting, and then a plain space and its value"
            ));
        }
        lines.push(Line { index: 0, place, name: name.to_ascii_lowercase(), values: values.into() });
    }
    Ok(lines)
}
