//! Common Expression Language (CEL): rules of CRDs, admission policies and match conditions.
//!
//! The crate `cel` supplies the parser, the values and the standard functions, and `kube-cel`
//! Kubernetes' functions. Their interpreter has no cost meter and copies a value at each field
//! selection, so `eval.rs` walks the tree itself. Expressions are not type-checked.

mod equality;
mod eval;
mod functions;
mod go_regex;
mod meter;
pub mod pattern;
mod source;
mod time;
mod tree;
mod values;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};

use quick_cache::{Weighter, sync::Cache};
use serde_json::Value as Json;

use self::equality::UnorderedLists;
use self::eval::Evaluator;
use self::meter::Meter;
pub use self::values::property;

/// Cost of one expression. A unit is one step, one value or 16 bytes of text.
const EXPRESSION_COST: usize = 2_000_000;
/// Cost of all expressions of one [`Scope`].
const SCOPE_COST: usize = 10_000_000;
/// Estimated size of the compiled expressions that are kept.
const CACHE_BYTES: u64 = 32 << 20;
/// Longest message that an expression may produce, as in Kubernetes.
const MAX_MESSAGE_BYTES: usize = 5 << 10;

type Compiled = Result<Arc<Program>, String>;
type Outcome = Result<cel::Value, String>;

static CACHE: LazyLock<Cache<String, Compiled, BySize>> =
    LazyLock::new(|| Cache::with_weighter(256, CACHE_BYTES, BySize));

#[derive(Clone)]
struct BySize;

impl Weighter<String, Compiled> for BySize {
    fn weight(&self, text: &String, _: &Compiled) -> u64 {
        512 + 32 * text.len() as u64
    }
}

/// A compiled expression.
#[derive(Debug)]
pub struct Program {
    root: tree::Node,
    variables: BTreeSet<String>,
    /// Why it cannot be evaluated although it is well-formed. [`compile`] returns no such program.
    unsupported: Option<String>,
}

/// Compiles an expression, or returns it from a cache.
///
/// # Errors
/// When it is malformed, exceeds a limit, or calls a function that is not supported.
pub fn compile(expression: &str) -> Result<Arc<Program>, String> {
    let program = parse(expression)?;
    match &program.unsupported {
        Some(why) => Err(why.clone()),
        None => Ok(program),
    }
}

/// Whether the expression is well-formed, but uses a function or a literal that is not supported.
#[must_use]
pub fn is_unsupported(expression: &str) -> bool {
    parse(expression).is_ok_and(|program| program.unsupported.is_some())
}

fn parse(expression: &str) -> Compiled {
    if let Some(compiled) = CACHE.get(expression) {
        return compiled;
    }
    let text = source::normalize(expression)?;
    let compiled = source::parse(text)?.map(Arc::new);
    CACHE.insert(expression.to_owned(), compiled.clone());
    compiled
}

/// Compiles an expression that may read only the variables `declared`.
///
/// # Errors
/// As [`compile`], and when it reads another variable.
pub fn compile_with(expression: &str, declared: &[&str]) -> Result<Arc<Program>, String> {
    let program = compile(expression)?;
    if let Some(name) = program.variables.iter().find(|name| !declared.contains(&name.as_str())) {
        return Err(format!("undeclared reference to '{name}'"));
    }
    Ok(program)
}

impl Program {
    /// Whether the expression reads this variable.
    #[must_use]
    pub fn reads(&self, variable: &str) -> bool {
        self.variables.contains(variable)
    }

    /// Evaluates the expression once.
    ///
    /// # Errors
    /// When evaluation fails or exceeds the cost limit.
    pub fn evaluate(&self, variables: &[(&str, &Json)]) -> Result<Json, String> {
        let mut scope = Scope::default();
        for (name, value) in variables.iter().filter(|(name, _)| self.reads(name)) {
            scope.bind(name, value);
        }
        scope.evaluate(self)
    }
}

/// Variables and a cost budget that several expressions share.
#[derive(Clone, Default)]
pub struct Scope {
    variables: Vec<(String, Outcome)>,
    unordered: UnorderedLists,
    spent: usize,
}

/// The result of [`Scope::convert`].
pub struct Converted(cel::Value);

impl Scope {
    /// Sets a variable.
    pub fn bind(&mut self, name: &str, value: &Json) {
        self.set(name, Ok(values::from_json(value, &Json::Null)));
    }

    /// Sets `variables.NAME` to the result of an expression. If that fails, so does each
    /// expression that reads it.
    pub fn define(&mut self, name: &str, expression: &str) {
        let outcome = compile(expression).and_then(|program| self.run(&program));
        let outcome = outcome
            .map_err(|error| format!("composited variable {name:?} fails to evaluate: {error}"));
        self.set(&format!("variables.{name}"), outcome);
    }

    /// Evaluates an expression.
    ///
    /// # Errors
    /// When evaluation fails or exceeds a cost limit.
    pub fn evaluate(&mut self, program: &Program) -> Result<Json, String> {
        let value = self.run(program)?;
        value.json().map_err(|_| "the result has no JSON representation".to_owned())
    }

    /// Evaluates an expression that must return a bool.
    ///
    /// # Errors
    /// As [`Self::evaluate`], and when the result has another type.
    pub fn test(&mut self, program: &Program) -> Result<bool, String> {
        values::as_bool(&self.run(program)?)
    }

    /// The result of a `messageExpression`, if it is one line of text of acceptable length.
    pub fn message(&mut self, expression: Option<&str>) -> Option<String> {
        let program = compile(expression.filter(|text| !text.is_empty())?).ok()?;
        let cel::Value::String(text) = self.run(&program).ok()? else { return None };
        let text = text.trim();
        let usable = !text.is_empty() && text.len() <= MAX_MESSAGE_BYTES && !text.contains('\n');
        usable.then(|| text.to_owned())
    }

    /// Whether the budget is used up, so that each further evaluation fails.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.spent >= SCOPE_COST
    }

    /// Makes `self` and `oldSelf` the only variables, for a CRD's rule. `optional` wraps the latter.
    pub fn bind_transition(&mut self, new: &Converted, old: Option<&Converted>, optional: bool) {
        self.variables.clear();
        self.set("self", Ok(new.0.clone()));
        let old = old.map(|old| old.0.clone());
        if let Some(old) = if optional { Some(values::optional(old)) } else { old } {
            self.set("oldSelf", Ok(old));
        }
    }

    /// Converts a value by its OpenAPI schema, and notes which of its lists have no order.
    pub fn convert(&mut self, value: &Json, schema: &Json) -> Converted {
        let value = values::from_json(value, schema);
        self.unordered.collect(&value, schema);
        Converted(value)
    }

    /// Forgets the lists of the values that were converted so far.
    pub fn forget_converted(&mut self) {
        self.unordered = UnorderedLists::default();
    }

    fn set(&mut self, name: &str, value: Outcome) {
        self.variables.retain(|(other, _)| other != name);
        self.variables.push((name.to_owned(), value));
    }

    fn run(&mut self, program: &Program) -> Outcome {
        let budget = EXPRESSION_COST.min(SCOPE_COST.saturating_sub(self.spent));
        let mut evaluator = Evaluator::new(&self.variables, &self.unordered, Meter::new(budget));
        // Some library functions panic on extreme arguments.
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let value = evaluator.eval(&program.root)?;
            evaluator.meter.weigh(&value)?;
            Ok(value)
        }));
        self.spent += budget - evaluator.meter.remaining();
        outcome.unwrap_or_else(|_| Err("a function's argument is out of range".to_owned()))
    }
}

/// Cuts a message that may quote a large value.
fn shortened(message: impl ToString) -> String {
    message.to_string().chars().take(256).collect()
}

#[cfg(test)]
#[path = "cel_test.rs"]
mod tests;
