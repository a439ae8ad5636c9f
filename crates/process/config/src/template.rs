//! Address templates: Go's text templates with the functions of go-sockaddr 1.0.
//!
//! The language is small enough here to bound its work and output, and its values are the interfaces of a [`Host`].

mod addresses;
mod functions;
mod networks;
mod selectors;
mod syntax;
#[cfg(test)]
mod tests;

use self::functions::Value;
use self::syntax::{Control, Node, Operand, Pipeline};
use super::host::Host;

/// The most calls and repetitions of one template.
const STEPS_MAX: usize = 20_000;

/// The most bytes of a text, and the most elements of a list.
const SIZE_MAX: usize = 64 << 10;

/// Why a template cannot be expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The template is malformed in this way.
    #[error("{0}")]
    Syntax(&'static str),
    /// The result of a pipeline is not text.
    #[error(r#"the pipeline must end in attr "address" or join "address" " ""#)]
    NoText,
    /// This function, keyword or name is not known.
    #[error("'{0}' is not supported")]
    Unsupported(String),
    /// This function got too few or too many arguments, or one of the wrong type.
    #[error("wrong arguments for '{0}'")]
    Arguments(String),
    /// An argument is not what the second field describes.
    #[error("{0:?} is not {1}")]
    Invalid(String, &'static str),
    /// An argument is not a regular expression, for this reason.
    #[error("{0}")]
    Pattern(String),
    /// The template exceeds a limit on work or size.
    #[error("the template takes too many steps, or its result is too large")]
    TooLarge,
}

/// Replaces each action in `text` by its result.
pub(super) fn expand(text: &str, host: &Host) -> Result<String, TemplateError> {
    let dot = Value::Interfaces(host.interfaces.clone());
    let mut expansion = Expansion {
        host,
        variables: vec![("$".to_owned(), dot.clone())],
        steps: 0,
        output: String::new(),
    };
    expansion.nodes(&syntax::parse(text)?, &dot)?;
    Ok(expansion.output)
}

/// The state of expanding one template.
struct Expansion<'a> {
    host: &'a Host,
    /// The variables in scope, the innermost last.
    variables: Vec<(String, Value)>,
    steps: usize,
    output: String,
}

impl Expansion<'_> {
    fn step(&mut self) -> Result<(), TemplateError> {
        self.steps += 1;
        let is_within = self.steps <= STEPS_MAX && self.output.len() <= SIZE_MAX;
        is_within.then_some(()).ok_or(TemplateError::TooLarge)
    }

    fn nodes(&mut self, nodes: &[Node], dot: &Value) -> Result<(), TemplateError> {
        let scope = self.variables.len();
        for node in nodes {
            match node {
                Node::Text(text) => self.output.push_str(text),
                Node::Action(pipeline) if pipeline.variables.is_empty() => {
                    let text = self.pipeline(pipeline, dot)?.to_text()?;
                    self.output.push_str(&text);
                }
                Node::Action(pipeline) => {
                    let value = self.pipeline(pipeline, dot)?;
                    self.bind(pipeline, [value])?;
                }
                Node::Control { control, pipeline, body, otherwise } => {
                    let outer = self.variables.len();
                    if !self.control(*control, pipeline, body, dot)? {
                        self.nodes(otherwise, dot)?;
                    }
                    self.variables.truncate(outer);
                }
            }
            self.step()?;
        }
        self.variables.truncate(scope);
        Ok(())
    }

    /// Expands the body of `if`, `with` or `range`. Returns whether the value was true, or had an element.
    fn control(
        &mut self,
        control: Control,
        pipeline: &Pipeline,
        body: &[Node],
        dot: &Value,
    ) -> Result<bool, TemplateError> {
        let value = self.pipeline(pipeline, dot)?;
        let is_true = value.is_true();
        match (control, value) {
            (Control::Range, Value::Interfaces(interfaces)) => {
                for (index, interface) in (0..).zip(interfaces) {
                    self.step()?;
                    let element = Value::Interface(interface);
                    self.bind(pipeline, [element.clone(), Value::Number(index)])?;
                    self.nodes(body, &element)?;
                }
            }
            (Control::Range, _) => return Err(TemplateError::Arguments("range".to_owned())),
            (Control::If | Control::With, value) => {
                self.bind(pipeline, [value.clone()])?;
                if is_true {
                    self.nodes(body, if control == Control::With { &value } else { dot })?;
                }
            }
        }
        Ok(is_true)
    }

    /// Declares or assigns the variables of a pipeline. The last variable gets the first value.
    fn bind(
        &mut self,
        pipeline: &Pipeline,
        values: impl IntoIterator<Item = Value>,
    ) -> Result<(), TemplateError> {
        for (name, value) in pipeline.variables.iter().rev().zip(values) {
            if pipeline.is_assignment {
                *self.variable(name)? = value;
            } else {
                self.variables.push((name.clone(), value));
            }
        }
        Ok(())
    }

    fn variable(&mut self, name: &str) -> Result<&mut Value, TemplateError> {
        let found = self.variables.iter_mut().rfind(|(other, _)| other == name);
        found
            .map(|(_, value)| value)
            .ok_or_else(|| TemplateError::Invalid(name.to_owned(), "a declared variable"))
    }

    fn pipeline(&mut self, pipeline: &Pipeline, dot: &Value) -> Result<Value, TemplateError> {
        let mut piped = None;
        for command in &pipeline.commands {
            piped = Some(match command.as_slice() {
                [Operand::Word(function), arguments @ ..] => {
                    self.call(function, arguments, piped, dot)?
                }
                [only] if piped.is_none() => self.operand(only, dot)?,
                _ => return Err(TemplateError::Syntax("expected a function")),
            });
        }
        piped.ok_or(TemplateError::Syntax("expected a function"))
    }

    /// Calls a function. The result of the command before it is its last argument.
    fn call(
        &mut self,
        function: &str,
        operands: &[Operand],
        piped: Option<Value>,
        dot: &Value,
    ) -> Result<Value, TemplateError> {
        self.step()?;
        let mut arguments = Vec::new();
        for operand in operands {
            let value = self.operand(operand, dot)?;
            // These two evaluate no more than they need.
            if function == if value.is_true() { "or" } else { "and" } {
                return Ok(value);
            }
            arguments.push(value);
        }
        arguments.extend(piped);
        let result = functions::call(function, &arguments, self.host)?;
        (result.size() <= SIZE_MAX).then_some(result).ok_or(TemplateError::TooLarge)
    }

    fn operand(&mut self, operand: &Operand, dot: &Value) -> Result<Value, TemplateError> {
        self.step()?;
        match operand {
            Operand::Constant(value) => Ok(value.clone()),
            Operand::Dot => Ok(dot.clone()),
            Operand::Variable(name) => self.variable(name).cloned(),
            Operand::Word(word) if word.starts_with("Get") => self.call(word, &[], None, dot),
            // Go refuses this; shells tend to remove the quotes of an argument.
            Operand::Word(word) => Ok(Value::Text(word.clone())),
            Operand::Pipeline(pipeline) => self.pipeline(pipeline, dot),
            Operand::Field(operand, name) => match (self.operand(operand, dot)?, name.as_str()) {
                (Value::Interface(interface), "Name") => Ok(interface.device().to_owned().into()),
                _ => Err(unsupported("field", name)),
            },
        }
    }
}

fn unsupported(what: &str, name: &str) -> TemplateError {
    TemplateError::Unsupported(format!("{what} {name}"))
}
