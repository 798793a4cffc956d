//! Expression tree: the parser's output with its macros, functions and variables resolved.

use std::collections::BTreeSet;
use std::sync::Arc;

use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, SelectExpr, operators,
};
use cel::objects::Key;
use cel::{IdedExpr, Value};

use super::{Program, functions, shortened, values};
use crate::pattern::Pattern;

/// Bounds the recursion of evaluation.
const MAX_DEPTH: usize = 100;
/// Compiled size of the constant regular expressions of one expression.
const MAX_PATTERN_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) enum Node {
    Constant(Value),
    Variable(String),
    Select(Box<Node>, Field, Selection),
    /// Each item with whether it is optional (`[?x]`).
    List(Vec<(Node, bool)>),
    Map(Vec<(Node, Node, bool)>),
    Operator(String, Vec<Node>),
    /// If `method` is set, the first argument is the receiver.
    Call {
        name: String,
        method: bool,
        arguments: Vec<Node>,
    },
    Loop(Box<Loop>),
}

/// A field's name as written, and the property name that it escapes, if any.
#[derive(Debug)]
pub(super) struct Field(pub Key, pub Option<Key>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    Value,
    Optional,
    Presence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Macro {
    All,
    Exists,
    ExistsOne,
    List,
    Map,
    MapEntries,
    SortBy,
    OptionalMap,
    OptionalFlatMap,
}

#[derive(Debug)]
pub(super) struct Loop {
    pub kind: Macro,
    pub range: Node,
    /// One name for an item or key, or two for an index or key and its value.
    pub names: Vec<String>,
    pub filter: Option<Node>,
    pub body: Node,
}

pub(super) fn lower(expression: &IdedExpr) -> Result<Program, String> {
    let mut lowering = Lowering::default();
    let root = lowering.node(expression)?;
    Ok(Program { root, variables: lowering.free, unsupported: lowering.unsupported })
}

#[derive(Default)]
struct Lowering {
    depth: usize,
    pattern_bytes: usize,
    bound: Vec<String>,
    free: BTreeSet<String>,
    unsupported: Option<String>,
}

impl Lowering {
    fn node(&mut self, expression: &IdedExpr) -> Result<Node, String> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!("operations are nested more than {MAX_DEPTH} deep"));
        }
        let node = match &expression.expr {
            Expr::Literal(literal) => {
                Node::Constant(Value::try_from(&*literal.to_val()).map_err(shortened)?)
            }
            Expr::Ident(name) => self.variable(name)?,
            Expr::Select(select) => self.select(select)?,
            Expr::Call(call) => self.call(call)?,
            Expr::Comprehension(comprehension) => self.comprehension(comprehension)?,
            Expr::List(list) => {
                let mut items = Vec::new();
                for (index, item) in list.elements.iter().enumerate() {
                    items.push((self.node(item)?, list.optional_indices.contains(&index)));
                }
                Node::List(items)
            }
            Expr::Map(map) => {
                let mut entries = Vec::new();
                for entry in &map.entries {
                    let EntryExpr::MapEntry(entry) = &entry.expr else { return Err(malformed()) };
                    let (key, value) = (self.node(&entry.key)?, self.node(&entry.value)?);
                    entries.push((key, value, entry.optional));
                }
                Node::Map(entries)
            }
            Expr::Struct(_) => self.unsupported("message literals are not supported; use a map"),
            Expr::Unspecified => return Err(malformed()),
        };
        self.depth -= 1;
        Ok(node)
    }

    /// Marks the program as unsupported. Returns a placeholder, so that the rest is still checked.
    fn unsupported(&mut self, why: &str) -> Node {
        self.unsupported.get_or_insert_with(|| shortened(why));
        Node::Constant(Value::Null)
    }

    /// The name, if the expression is an identifier that no macro binds.
    fn global<'a>(&self, expression: &'a IdedExpr) -> Option<&'a str> {
        match &expression.expr {
            Expr::Ident(name) if !self.bound.contains(name) => Some(name.as_str()),
            _ => None,
        }
    }

    fn variable(&mut self, name: &str) -> Result<Node, String> {
        if !self.bound.iter().any(|bound| bound == name) {
            if name == "authorizer" {
                return Err("'authorizer' is not supported; test request.userInfo instead".into());
            }
            if values::TYPE_NAMES.contains(&name) {
                return Ok(Node::Constant(values::type_named(name)));
            }
            self.free.insert(name.to_owned());
        }
        Ok(Node::Variable(name.to_owned()))
    }

    fn select(&mut self, select: &SelectExpr) -> Result<Node, String> {
        let name = &select.field;
        if !select.test && self.global(&select.operand) == Some("variables") {
            return self.variable(&format!("variables.{name}"));
        }
        if let Expr::Select(outer) = &select.operand.expr
            && self.global(&outer.operand) == Some("google")
            && outer.field == "protobuf"
        {
            return Ok(Node::Constant(values::type_named(&format!("google.protobuf.{name}"))));
        }
        let selection = if select.test { Selection::Presence } else { Selection::Value };
        Ok(Node::Select(Box::new(self.node(&select.operand)?), field(name), selection))
    }

    fn call(&mut self, call: &CallExpr) -> Result<Node, String> {
        let mut name = call.func_name.clone();
        if name == operators::OPT_SELECT
            && let [operand, selected] = call.args.as_slice()
            && let Expr::Literal(LiteralValue::String(selected)) = &selected.expr
        {
            let operand = Box::new(self.node(operand)?);
            return Ok(Node::Select(operand, field(selected.inner()), Selection::Optional));
        }
        let mut receiver = call.target.as_deref();
        if let Some(range) = receiver {
            if let Some(node) = self.extension_macro(&name, range, &call.args)? {
                return Ok(node);
            }
            if let Some(prefix) = self.global(range).filter(|p| functions::PREFIXES.contains(p)) {
                name = format!("{prefix}.{name}");
                receiver = None;
            }
        }
        let arguments = receiver.into_iter().chain(&call.args).map(|argument| self.node(argument));
        let arguments = arguments.collect::<Result<Vec<_>, _>>()?;
        if name.contains(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '_')) {
            return Ok(Node::Operator(name, arguments));
        }
        let Some(arity) = functions::arity(&name) else {
            return Ok(self.unsupported(&format!("undeclared reference to function '{name}'")));
        };
        if !arity.contains(&arguments.len()) {
            return Err(format!("function '{name}' is not supported with these arguments"));
        }
        if matches!(name.as_str(), "matches" | "find" | "findAll")
            && let Some(Node::Constant(Value::String(text))) = arguments.get(1)
        {
            let pattern = Pattern::cached(text).map_or_else(|| Pattern::compile(text), Ok);
            let pattern = pattern.map_err(|why| format!("invalid regular expression: {why}"))?;
            self.pattern_bytes += pattern.bytes;
            if self.pattern_bytes > MAX_PATTERN_BYTES {
                return Err("its regular expressions are too large when compiled".into());
            }
        }
        Ok(Node::Call { name, method: receiver.is_some(), arguments })
    }

    /// The macros that the parser takes for method calls.
    fn extension_macro(
        &mut self,
        name: &str,
        range: &IdedExpr,
        arguments: &[IdedExpr],
    ) -> Result<Option<Node>, String> {
        let (kind, count) = match (name, arguments.len()) {
            ("all", 3) => (Macro::All, 2),
            ("exists", 3) => (Macro::Exists, 2),
            ("existsOne" | "exists_one", 3) => (Macro::ExistsOne, 2),
            ("transformList", 3 | 4) => (Macro::List, 2),
            ("transformMap", 3 | 4) => (Macro::Map, 2),
            ("transformMapEntry", 3 | 4) => (Macro::MapEntries, 2),
            ("sortBy", 2) => (Macro::SortBy, 1),
            ("optMap", 2) => (Macro::OptionalMap, 1),
            ("optFlatMap", 2) => (Macro::OptionalFlatMap, 1),
            _ => return Ok(None),
        };
        let (names, rest) = arguments.split_at(count);
        let names = names.iter().map(|name| match &name.expr {
            Expr::Ident(name) => Ok(name.clone()),
            _ => Err("argument must be a simple name".to_owned()),
        });
        let names = names.collect::<Result<Vec<_>, _>>()?;
        let (body, filter) = rest.split_last().ok_or_else(malformed)?;
        self.repeat(kind, range, names, filter.first(), body).map(Some)
    }

    /// Recovers a standard macro from the fold that the parser expands it to.
    fn comprehension(&mut self, fold: &ComprehensionExpr) -> Result<Node, String> {
        let Expr::Call(step) = &fold.loop_step.expr else { return Err(malformed()) };
        let counts = matches!(fold.accu_init.expr, Expr::Literal(_));
        let (kind, filter, body) = match (step.func_name.as_str(), step.args.as_slice()) {
            (operators::LOGICAL_AND, [_, body]) => (Macro::All, None, body),
            (operators::LOGICAL_OR, [_, body]) => (Macro::Exists, None, body),
            (operators::CONDITIONAL, [body, _, _]) if counts => (Macro::ExistsOne, None, body),
            (operators::CONDITIONAL, [test, add, _]) => (Macro::List, Some(test), appended(add)?),
            _ => (Macro::List, None, appended(&fold.loop_step)?),
        };
        self.repeat(kind, &fold.iter_range, vec![fold.iter_var.clone()], filter, body)
    }

    fn repeat(
        &mut self,
        kind: Macro,
        range: &IdedExpr,
        names: Vec<String>,
        filter: Option<&IdedExpr>,
        body: &IdedExpr,
    ) -> Result<Node, String> {
        let range = self.node(range)?;
        let outer = self.bound.len();
        self.bound.extend(names.iter().cloned());
        let filter = filter.map(|filter| self.node(filter)).transpose()?;
        let body = self.node(body)?;
        self.bound.truncate(outer);
        Ok(Node::Loop(Box::new(Loop { kind, range, names, filter, body })))
    }
}

/// The item in `result + [item]`.
fn appended(step: &IdedExpr) -> Result<&IdedExpr, String> {
    if let Expr::Call(call) = &step.expr
        && let Some(Expr::List(list)) = call.args.get(1).map(|argument| &argument.expr)
    {
        return list.elements.first().ok_or_else(malformed);
    }
    Err(malformed())
}

fn malformed() -> String {
    "Syntax error".to_owned()
}

/// Reverses Kubernetes' escaping of property names, such as `__namespace__` and `a__dash__b`.
fn field(name: &str) -> Field {
    const ESCAPES: [(&str, &str); 4] =
        [("__underscores__", "__"), ("__dot__", "."), ("__dash__", "-"), ("__slash__", "/")];
    let name = name.trim_matches('`');
    let mut plain = String::new();
    let mut rest = name;
    while let Some(next) = rest.chars().next() {
        if let Some((escape, text)) = ESCAPES.iter().find(|(escape, _)| rest.starts_with(escape)) {
            plain.push_str(text);
            rest = &rest[escape.len()..];
        } else {
            plain.push(next);
            rest = &rest[next.len_utf8()..];
        }
    }
    if plain == name
        && let Some(keyword) = name.strip_prefix("__").and_then(|name| name.strip_suffix("__"))
    {
        plain = keyword.to_owned();
    }
    Field(Key::from(name), (plain != name).then(|| Key::String(Arc::new(plain))))
}
