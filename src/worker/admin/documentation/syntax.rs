//! Parses the arguments of a command from its line of syntax, and describes them as COMMAND DOCS does.
//!
//! Invariant: the lines are those of `commands.txt`, which explains the notation. No bytes of a client are parsed.

use annulus_command::Reply;

/// The names of the arguments that are not plain strings, by their types.
const TYPES: [(&str, &str); 5] = [
    ("key", "key destination newkey part source"),
    (
        "integer",
        "bit bits count cursor database decrement end first increment index length limit milliseconds numfields \
         numkeys numlocal numreplicas offset protocol rank seconds start stop",
    ),
    ("double", "amount height latitude longitude radius score timeout weight width"),
    ("pattern", "pattern"),
    ("unix-time", "unix-time-milliseconds unix-time-seconds"),
];

enum Form {
    /// A word that is sent as it stands.
    Word(&'static str),
    /// A value with this name.
    Value(&'static str),
    Sequence(Vec<Argument>),
    Choice(Vec<Argument>),
}

/// An argument, or several that belong together.
pub(super) struct Argument {
    form: Form,
    /// The word that precedes it.
    token: Option<&'static str>,
    is_optional: bool,
    repeats: bool,
    /// Whether the word is repeated with it.
    repeats_token: bool,
}

/// Parses the arguments of a command.
pub(super) fn parse(mut syntax: &'static str) -> Vec<Argument> {
    let arguments = sequence(&mut syntax);
    assert!(syntax.is_empty(), "a bracket is missing before `{syntax}`");
    arguments
}

/// Takes `mark` from the beginning of `rest`; returns whether it was there.
fn take(rest: &mut &'static str, mark: &str) -> bool {
    *rest = rest.trim_start();
    rest.strip_prefix(mark).map(|behind| *rest = behind).is_some()
}

/// Takes arguments up to the end of their alternative.
fn sequence(rest: &mut &'static str) -> Vec<Argument> {
    let mut arguments = Vec::new();
    loop {
        let mut argument = if take(rest, "[") {
            Argument { is_optional: true, ..bracketed(rest, "]") }
        } else if take(rest, "(") {
            bracketed(rest, ")")
        } else {
            let end = rest.find(|next: char| next.is_whitespace() || "|.])".contains(next));
            let word;
            (word, *rest) = rest.split_at(end.unwrap_or(rest.len()));
            if word.is_empty() {
                return arguments;
            }
            Argument::of(if word.contains(char::is_lowercase) { Form::Value(word) } else { Form::Word(word) })
        };
        if take(rest, "...") {
            argument.repeats = true;
            argument.repeats_token = argument.token.is_some();
        }
        arguments.push(argument);
    }
}

/// Takes the alternatives between two brackets, and the `closing` one.
fn bracketed(rest: &mut &'static str, closing: &str) -> Argument {
    let mut alternatives = vec![Argument::joining(sequence(rest))];
    while take(rest, "|") {
        alternatives.push(Argument::joining(sequence(rest)));
    }
    let is_closed = take(rest, closing);
    assert!(is_closed, "`{closing}` is missing before `{rest}`");
    if alternatives.len() == 1 { alternatives.remove(0) } else { Argument::of(Form::Choice(alternatives)) }
}

impl Argument {
    const fn of(form: Form) -> Self {
        Self { form, token: None, is_optional: false, repeats: false, repeats_token: false }
    }

    /// One argument for several that follow each other.
    fn joining(mut arguments: Vec<Self>) -> Self {
        match arguments[..] {
            [_] => arguments.remove(0),
            [
                Self { form: Form::Word(word), is_optional: false, .. },
                Self { form: Form::Value(_) | Form::Choice(_), token: None, is_optional: false, .. },
            ] => Self { token: Some(word), ..arguments.remove(1) },
            _ => Self::of(Form::Sequence(arguments)),
        }
    }

    fn name(&self) -> String {
        match &self.form {
            Form::Word(word) | Form::Value(word) => word.to_lowercase(),
            Form::Sequence(parts) => parts.iter().map(Self::name).collect::<Vec<_>>().join("-"),
            Form::Choice(parts) => parts.iter().map(Self::name).collect::<Vec<_>>().join("-or-"),
        }
    }

    pub(super) fn describe(&self) -> Reply<'static> {
        let (kind, token, parts) = match &self.form {
            Form::Word(word) => ("pure-token", Some(*word), None),
            Form::Value(name) => {
                let typed = TYPES.iter().find(|(_, names)| names.split(' ').any(|known| known == *name));
                (typed.map_or("string", |(kind, _)| *kind), self.token, None)
            }
            Form::Sequence(parts) => ("block", self.token, Some(parts)),
            Form::Choice(parts) => ("oneof", self.token, Some(parts)),
        };
        let flags = [
            (self.is_optional, "optional"),
            (self.repeats, "multiple"),
            (self.repeats_token, "multiple_token"),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| Reply::Status(flag));
        let fields = [
            Some(("name", Reply::text(self.name()))),
            Some(("type", Reply::Value(kind.as_bytes()))),
            parts.is_none().then(|| ("display_text", Reply::text(self.name()))),
            token.map(|token| ("token", Reply::Value(token.as_bytes()))),
            (self.is_optional || self.repeats).then(|| ("flags", Reply::Set(flags.collect()))),
            parts.map(|parts| ("arguments", Reply::array(parts.iter().map(Self::describe)))),
        ];
        Reply::fields(fields.into_iter().flatten())
    }
}
