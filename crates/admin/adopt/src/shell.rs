//! Splits a shell script into statements, commands and words.
//!
//! This is only as much of the shell grammar as is needed to find the parts of a loop. Every word keeps its source
//! text, so whatever is not understood here can still be handed to the shell unchanged. Subshells, background jobs and
//! here-documents are refused.

use super::AdoptionRefusal;

const KEYWORDS: [&str; 10] = ["while", "until", "do", "done", "if", "then", "elif", "else", "fi", "!"];
/// The limit on how deeply quotes and substitutions may be nested.
const MAX_DEPTH: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WordPart {
    Text(String),
    /// `$NAME`, `${NAME}`, `${NAME:-default}` or a leading `~`.
    Variable {
        name: String,
        default: Option<String>,
        quoted: bool,
    },
    /// Something that only the shell can expand, such as `$(...)` or a glob.
    Dynamic,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ShellWord {
    pub(super) source: String,
    pub(super) parts: Vec<WordPart>,
}

impl ShellWord {
    /// The word's value, if it needs no expansion.
    pub(super) fn literal(&self) -> Option<String> {
        self.parts.iter().map(|part| if let WordPart::Text(text) = part { Some(text.as_str()) } else { None }).collect()
    }

    /// If this word has the form `NAME=value`, returns the name and the parts of the value.
    pub(super) fn assignment(&self) -> Option<(&str, Vec<WordPart>)> {
        let (name, _) = self.source.split_once('=')?;
        if !is_variable_name(name) {
            return None;
        }

        let mut value = self.parts.clone();
        let WordPart::Text(first) = value.first_mut()? else { return None };
        *first = first.get(name.len() + 1..)?.to_owned();
        Some((name, value))
    }

    /// Appends `c` to the word as literal text.
    fn push(&mut self, c: char) {
        match self.parts.last_mut() {
            Some(WordPart::Text(text)) => text.push(c),
            _ => self.parts.push(WordPart::Text(c.into())),
        }
    }
}

fn is_variable_name(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(is_name_char)
}

const fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// A redirection, such as `2>> FILE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Redirect {
    pub(super) operator: String,
    pub(super) target: ShellWord,
}

/// A simple command in the shell's grammar: its words and redirections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SimpleCommand {
    /// The `&&`, `||` or `|` before this command; empty if it starts the statement.
    pub(super) preceding_operator: &'static str,
    /// Reserved words before this command, such as `do`.
    pub(super) keywords: Vec<&'static str>,
    pub(super) words: Vec<ShellWord>,
    pub(super) redirects: Vec<Redirect>,
}

impl SimpleCommand {
    /// The program and its arguments, without the assignments before them.
    pub(super) fn argv(&self) -> &[ShellWord] {
        &self.words[self.words.iter().take_while(|word| word.assignment().is_some()).count()..]
    }

    fn is_empty(&self) -> bool {
        self.keywords.is_empty() && self.words.is_empty() && self.redirects.is_empty()
    }
}

/// Commands joined by `&&`, `||` and `|`. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShellStatement {
    pub(super) line: usize,
    pub(super) commands: Vec<SimpleCommand>,
}

/// The commands as shell source.
pub(super) fn to_source(commands: &[SimpleCommand]) -> String {
    let mut words: Vec<String> = Vec::new();
    for command in commands {
        words.extend([command.preceding_operator].iter().chain(&command.keywords).map(ToString::to_string));
        words.extend(command.words.iter().map(|word| word.source.clone()));
        words.extend(command.redirects.iter().map(|redirect| redirect.operator.clone() + &redirect.target.source));
    }
    words.retain(|word| !word.is_empty());
    words.join(" ")
}

/// Splits `script` into statements. Refuses syntax that this parser does not support.
pub(super) fn parse(script: &str) -> Result<Vec<ShellStatement>, AdoptionRefusal> {
    let mut parser = ShellParser { script, offset: 0 };
    let mut statements = Vec::new();
    let mut commands = Vec::new();
    let mut command = SimpleCommand::default();
    let mut line = 0;

    loop {
        parser.skip_blanks();
        if commands.is_empty() && command.is_empty() {
            line = parser.line_number();
        }

        if let Some(link) = parser.eat_any(&["&&", "||", "|&", "|"]) {
            if command.is_empty() {
                return Err(parser.refusal("a command is missing before an operator"));
            }
            let link = if link == "|&" { "|" } else { link };
            commands.push(std::mem::replace(
                &mut command,
                SimpleCommand { preceding_operator: link, ..SimpleCommand::default() },
            ));
        } else if let Some(operator) = parser.parse_redirect_operator()? {
            parser.skip_blanks();
            command.redirects.push(Redirect { operator, target: parser.parse_word()? });
        } else if matches!(parser.peek(), None | Some('\n' | ';')) {
            let end = parser.next_char();
            if !command.is_empty() {
                commands.push(std::mem::take(&mut command));
                statements.push(ShellStatement { line, commands: std::mem::take(&mut commands) });
            } else if !commands.is_empty() && end != Some('\n') {
                return Err(parser.refusal("a command is missing after an operator"));
            }
            if end.is_none() {
                return Ok(statements);
            }
        } else {
            let word = parser.parse_word()?;
            match KEYWORDS.iter().find(|keyword| command.words.is_empty() && **keyword == word.source) {
                Some(keyword) => command.keywords.push(keyword),
                None => command.words.push(word),
            }
        }
    }
}

struct ShellParser<'a> {
    script: &'a str,
    /// The byte offset of the next character.
    offset: usize,
}

impl<'a> ShellParser<'a> {
    fn rest(&self) -> &'a str {
        &self.script[self.offset..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn next_char(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.offset += c.len_utf8();
        Some(c)
    }

    /// Consumes and returns the first of `texts` that the remaining input starts with.
    fn eat_any(&mut self, texts: &[&'static str]) -> Option<&'static str> {
        let text = texts.iter().copied().find(|text| self.rest().starts_with(text))?;
        self.offset += text.len();
        Some(text)
    }

    /// Consumes and returns the leading characters of the remaining input that pass `test`.
    fn take_while(&mut self, test: impl Fn(char) -> bool) -> &'a str {
        let taken = self.rest().split(|c| !test(c)).next().unwrap_or_default();
        self.offset += taken.len();
        taken
    }

    fn line_number(&self) -> usize {
        self.script[..self.offset].matches('\n').count() + 1
    }

    fn refusal(&self, problem: &str) -> AdoptionRefusal {
        AdoptionRefusal::at_line(self.line_number(), problem)
    }

    /// Consumes the next character inside a quote or substitution, where the end of the script is an error.
    fn next_quoted_char(&mut self) -> Result<char, AdoptionRefusal> {
        self.next_char().ok_or_else(|| self.refusal("a quote or substitution is not closed"))
    }

    /// Skips spaces, tabs, line continuations and a comment.
    fn skip_blanks(&mut self) {
        while self.eat_any(&[" ", "\t", "\\\n"]).is_some() {}
        if self.peek() == Some('#') {
            self.take_while(|c| c != '\n');
        }
    }

    /// Consumes and returns a redirection operator such as `2>>`, if one comes next.
    fn parse_redirect_operator(&mut self) -> Result<Option<String>, AdoptionRefusal> {
        let start = self.offset;
        self.take_while(|c| c.is_ascii_digit());
        match self.eat_any(&["&>>", "&>", "<<<", "<<", ">>", ">&", ">|", "<&", ">", "<"]) {
            Some("<<") => Err(self.refusal("here-documents (`<<`) are not supported")),
            Some(_) => Ok(Some(self.script[start..self.offset].to_owned())),
            None => {
                self.offset = start;
                Ok(None)
            }
        }
    }

    /// Consumes one word, up to an unquoted blank or operator, and splits it into text and expansions. Refuses if no
    /// word comes next.
    fn parse_word(&mut self) -> Result<ShellWord, AdoptionRefusal> {
        let start = self.offset;
        let mut word = ShellWord::default();

        while let Some(c) = self.peek().filter(|c| !" \t\n;&|<>()".contains(*c)) {
            let before = &self.script[start..self.offset];
            self.next_char();
            match c {
                '\\' => match self.next_char() {
                    Some('\n') | None => {}
                    Some(escaped) => word.push(escaped),
                },
                '\'' => {
                    self.take_while(|c| c != '\'').chars().for_each(|c| word.push(c));
                    self.next_quoted_char()?;
                }
                '"' => self.parse_double_quoted(&mut word, 0)?,
                '$' | '`' => self.parse_expansion(c, &mut word, false, 0)?,
                '~' if before.is_empty() || before.strip_suffix('=').is_some_and(is_variable_name) => {
                    let is_home = self.peek().is_none_or(|c| "/ \t\n;".contains(c));
                    let home = WordPart::Variable { name: "HOME".into(), default: None, quoted: true };
                    word.parts.push(if is_home { home } else { WordPart::Dynamic });
                }
                '*' | '?' | '[' | '{' | '~' => word.parts.push(WordPart::Dynamic),
                c => word.push(c),
            }
        }

        if self.offset == start {
            return Err(self.refusal(match self.peek() {
                Some('&') => "background jobs (`&`) are not supported",
                Some('(' | ')') => "functions, subshells, arrays and `case` are not supported",
                _ => "a redirection needs a file name",
            }));
        }
        self.script[start..self.offset].clone_into(&mut word.source);
        Ok(word)
    }

    /// Appends the input up to the closing `"` to `word`.
    fn parse_double_quoted(&mut self, word: &mut ShellWord, depth: usize) -> Result<(), AdoptionRefusal> {
        loop {
            match self.next_quoted_char()? {
                '"' => return Ok(()),
                '\\' => match self.next_quoted_char()? {
                    '\n' => {}
                    c @ ('"' | '\\' | '$' | '`') => word.push(c),
                    c => {
                        word.push('\\');
                        word.push(c);
                    }
                },
                c @ ('$' | '`') => self.parse_expansion(c, word, true, depth)?,
                c => word.push(c),
            }
        }
    }

    /// Consumes the expansion after `first`, which is `$` or a backquote, and appends it to `word`. A plain variable
    /// becomes [`WordPart::Variable`], and anything else [`WordPart::Dynamic`].
    fn parse_expansion(
        &mut self,
        first: char,
        word: &mut ShellWord,
        quoted: bool,
        depth: usize,
    ) -> Result<(), AdoptionRefusal> {
        if first == '`' {
            self.skip_past_unescaped('`')?;
            word.parts.push(WordPart::Dynamic);
            return Ok(());
        }

        let variable = |name: &str, default: Option<&str>| WordPart::Variable {
            name: name.to_owned(),
            default: default.map(str::to_owned),
            quoted,
        };

        let part = match self.peek() {
            Some('\'') if !quoted => {
                self.next_quoted_char()?;
                self.skip_past_unescaped('\'')?;
                WordPart::Dynamic
            }
            Some('(') => {
                self.next_quoted_char()?;
                self.take_substitution(')', depth)?;
                WordPart::Dynamic
            }
            Some('{') => {
                self.next_quoted_char()?;
                let inner = self.take_substitution('}', depth)?;
                let (name, rest) = inner.split_at(inner.find(|c| !is_name_char(c)).unwrap_or(inner.len()));
                match rest.strip_prefix(":-").filter(|default| !default.contains(['$', '`', '"', '\'', '\\', '~'])) {
                    Some(default) => variable(name, Some(default)),
                    None if rest.is_empty() || rest.starts_with(":?") => variable(name, None),
                    None => WordPart::Dynamic,
                }
            }
            Some(c) if c.is_ascii_digit() || "@*#?$!-".contains(c) => {
                variable(&self.next_quoted_char()?.to_string(), None)
            }
            Some(c) if is_name_char(c) => variable(self.take_while(is_name_char), None),
            _ => WordPart::Dynamic,
        };

        word.parts.push(part);
        Ok(())
    }

    /// Skips the input up to and including the first `end` that no backslash escapes.
    fn skip_past_unescaped(&mut self, end: char) -> Result<(), AdoptionRefusal> {
        loop {
            match self.next_quoted_char()? {
                '\\' => drop(self.next_quoted_char()?),
                c if c == end => return Ok(()),
                _ => {}
            }
        }
    }

    /// Consumes the rest of the current substitution, and returns its text without the closing `end`.
    fn take_substitution(&mut self, end: char, depth: usize) -> Result<&'a str, AdoptionRefusal> {
        if depth > MAX_DEPTH {
            return Err(self.refusal("substitutions are nested too deeply"));
        }
        let start = self.offset;
        loop {
            match self.next_quoted_char()? {
                c if c == end => return Ok(&self.script[start..self.offset - 1]),
                '\\' => drop(self.next_quoted_char()?),
                '\'' => {
                    self.take_while(|c| c != '\'');
                    self.next_quoted_char()?;
                }
                '"' => self.parse_double_quoted(&mut ShellWord::default(), depth + 1)?,
                '(' if end == ')' => drop(self.take_substitution(')', depth + 1)?),
                c @ ('$' | '`') => self.parse_expansion(c, &mut ShellWord::default(), false, depth + 1)?,
                _ => {}
            }
        }
    }
}
