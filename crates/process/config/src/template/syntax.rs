//! Parses Go's text templates, as the documentation of the package `text/template` describes them.

use std::iter::Peekable;
use std::vec;

use super::TemplateError::{self, Syntax};
use super::functions::Value;

/// The maximum nesting of control structures and parentheses.
const DEPTH_MAX: usize = 32;

/// The longest template, in bytes.
const BYTES_MAX: usize = 4096;

/// A part of a template.
#[derive(Debug)]
pub(super) enum Node {
    Text(String),
    Action(Pipeline),
    Control { control: Control, pipeline: Pipeline, body: Vec<Self>, otherwise: Vec<Self> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    If,
    With,
    Range,
}

/// Commands between `|`, and the variables that take the result.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    pub(super) variables: Vec<String>,
    /// Whether the variables exist already: `=` instead of `:=`.
    pub(super) is_assignment: bool,
    pub(super) commands: Vec<Vec<Operand>>,
}

#[derive(Debug)]
pub(super) enum Operand {
    Constant(Value),
    Dot,
    Variable(String),
    /// The name of a function, or an argument without quotes.
    Word(String),
    Pipeline(Pipeline),
    Field(Box<Self>, String),
}

#[derive(Debug, PartialEq, Eq)]
enum Token<'a> {
    /// The text before, between or after actions.
    Text(&'a str),
    String(String),
    Word(&'a str),
    /// A field directly after a variable or a closing parenthesis.
    Field(&'a str),
    /// One of `|`, `(`, `)`, `,`, `:=` and `=`.
    Sign(&'static str),
}

pub(super) fn parse(text: &str) -> Result<Vec<Node>, TemplateError> {
    if text.len() > BYTES_MAX {
        return Err(TemplateError::TooLarge);
    }
    match Parser(tokens(text)?.into_iter().peekable()).nodes(0)? {
        (nodes, None) => Ok(nodes),
        (_, Some(_)) => Err(Syntax("else or end without if, with or range")),
    }
}

/// Splits a template. Each action is followed by a [`Token::Text`], which may be empty.
fn tokens(mut rest: &str) -> Result<Vec<Token<'_>>, TemplateError> {
    let mut tokens = Vec::new();
    while let Some((before, action)) = rest.split_once("{{") {
        // `{{- ` and ` -}}` remove the white space beside them.
        let trimmed = action.strip_prefix('-').filter(|it| it.starts_with(char::is_whitespace));
        tokens.push(Token::Text(if trimmed.is_some() { before.trim_end() } else { before }));
        rest = action_tokens(trimmed.unwrap_or(action), &mut tokens)?;
    }
    tokens.push(Token::Text(rest));
    Ok(tokens)
}

/// Adds the tokens of one action, and returns the text after it.
fn action_tokens<'a>(
    mut rest: &'a str,
    tokens: &mut Vec<Token<'a>>,
) -> Result<&'a str, TemplateError> {
    loop {
        let is_attached = !rest.starts_with(char::is_whitespace);
        rest = rest.trim_start();
        if let Some(after) = rest.strip_prefix("}}") {
            return Ok(after);
        } else if let Some(after) = rest.strip_prefix("-}}") {
            return Ok(after.trim_start());
        } else if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/").ok_or(Syntax("unterminated comment"))?.1;
            continue;
        }
        let sign = ["|", "(", ")", ",", ":=", "="].into_iter().find(|it| rest.starts_with(it));
        let (token, length) = match (sign, rest.chars().next().ok_or(Syntax("missing }}"))?) {
            (Some(sign), _) => (Token::Sign(sign), sign.len()),
            (None, quote @ ('"' | '`' | '\'')) => string(rest, quote)?,
            (None, '.') if is_attached && has_fields(tokens.last()) => {
                let field = word(rest);
                (Token::Field(&field[1..]), field.len())
            }
            (None, _) => (Token::Word(word(rest)), word(rest).len()),
        };
        tokens.push(token);
        rest = &rest[length..];
    }
}

fn has_fields(token: Option<&Token<'_>>) -> bool {
    matches!(token, Some(Token::Sign(")") | Token::Word(_)))
}

/// Returns the word at the start of a text that is not empty.
fn word(text: &str) -> &str {
    let ends = if text.starts_with('$') { "|()},:=." } else { "|()}" };
    let mut others = text.char_indices().skip(1);
    let end = others.find(|(_, c)| c.is_whitespace() || ends.contains(*c));
    end.map_or(text, |(at, _)| &text[..at])
}

/// Reads the string at the start of `text`, and returns it with its length in the template.
///
/// An unknown escape keeps its backslash, since it is meant for a regular expression.
fn string(text: &str, quote: char) -> Result<(Token<'static>, usize), TemplateError> {
    let mut content = String::new();
    let mut chars = text.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' if quote == '"' => {
                content.push(match chars.next_if(|(_, next)| "\\\"nt".contains(*next)) {
                    Some((_, 'n')) => '\n',
                    Some((_, 't')) => '\t',
                    Some((_, escaped)) => escaped,
                    None => '\\',
                });
            }
            _ if c == quote => return Ok((Token::String(content), at + 1)),
            _ => content.push(c),
        }
    }
    Err(Syntax("unterminated string"))
}

/// The keyword that ends a list of nodes.
enum Closing {
    Else,
    End,
}

struct Parser<'a>(Peekable<vec::IntoIter<Token<'a>>>);

impl Parser<'_> {
    fn nodes(&mut self, depth: usize) -> Result<(Vec<Node>, Option<Closing>), TemplateError> {
        let mut nodes = Vec::new();
        while let Some(token) = self.0.peek() {
            match *token {
                Token::Text(text) => {
                    nodes.push(Node::Text(text.to_owned()));
                    self.0.next();
                }
                Token::Word(keyword @ ("else" | "end")) => {
                    self.0.next();
                    let closing = if keyword == "end" { Closing::End } else { Closing::Else };
                    return Ok((nodes, Some(closing)));
                }
                _ => nodes.push(match self.control(depth)? {
                    Some(control) => control,
                    None => Node::Action(self.pipeline(depth, false)?),
                }),
            }
        }
        Ok((nodes, None))
    }

    /// Parses `if`, `with` or `range` up to its `end`, if one of them is next.
    fn control(&mut self, depth: usize) -> Result<Option<Node>, TemplateError> {
        let control = match self.0.peek() {
            Some(Token::Word("if")) => Control::If,
            Some(Token::Word("with")) => Control::With,
            Some(Token::Word("range")) => Control::Range,
            _ => return Ok(None),
        };
        self.0.next();
        let pipeline = self.pipeline(depth, false)?;
        let (body, closing) = self.nodes(depth + 1)?;
        let otherwise = match closing.ok_or(Syntax("missing end"))? {
            Closing::End => Vec::new(),
            // `else if` shares the `end`.
            Closing::Else => match self.control(depth + 1)? {
                Some(chained) => vec![chained],
                None => match self.nodes(depth + 1)? {
                    (nodes, Some(Closing::End)) => nodes,
                    _ => return Err(Syntax("missing end")),
                },
            },
        };
        Ok(Some(Node::Control { control, pipeline, body, otherwise }))
    }

    /// Parses a pipeline up to the end of its action, or up to and including its closing parenthesis.
    fn pipeline(&mut self, depth: usize, is_nested: bool) -> Result<Pipeline, TemplateError> {
        if depth > DEPTH_MAX {
            return Err(Syntax("nested too deeply"));
        }
        let (mut pipeline, mut command) = (Pipeline::default(), Vec::new());
        loop {
            match self.0.next_if(|token| !matches!(token, Token::Text(_))) {
                None if !is_nested => break,
                Some(Token::Sign(")")) if is_nested => break,
                None | Some(Token::Text(_) | Token::Sign(")")) => {
                    return Err(Syntax("unbalanced parentheses"));
                }
                Some(Token::Sign("|")) => pipeline.commands.push(std::mem::take(&mut command)),
                Some(Token::Sign("(")) => {
                    command.push(Operand::Pipeline(self.pipeline(depth + 1, true)?));
                }
                Some(Token::Sign(sign)) => match (command.pop(), command.is_empty()) {
                    (Some(Operand::Variable(name)), true) if pipeline.commands.is_empty() => {
                        pipeline.variables.push(name);
                        pipeline.is_assignment = sign == "=";
                    }
                    _ => return Err(Syntax("expected a variable before a comma, := or =")),
                },
                Some(Token::Field(name)) => match command.pop() {
                    Some(Operand::Field(..)) | None => {
                        return Err(super::unsupported("field", name));
                    }
                    Some(owner) => command.push(Operand::Field(Box::new(owner), name.to_owned())),
                },
                Some(Token::String(text)) => command.push(Operand::Constant(text.into())),
                Some(Token::Word(word)) => command.push(operand(word)),
            }
        }
        pipeline.commands.push(command);
        Ok(pipeline)
    }
}

fn operand(word: &str) -> Operand {
    // A sign is part of the argument of `math`.
    let number = word.parse().ok().filter(|_| !word.starts_with('+')).map(Value::Number);
    match (number.or(word.parse().ok().map(Value::Bool)), word.strip_prefix('.')) {
        (Some(constant), _) => Operand::Constant(constant),
        (None, Some("")) => Operand::Dot,
        (None, Some(name)) if name.starts_with(char::is_uppercase) => {
            Operand::Field(Box::new(Operand::Dot), name.to_owned())
        }
        (None, _) if word.starts_with('$') => Operand::Variable(word.to_owned()),
        (None, _) => Operand::Word(word.to_owned()),
    }
}
