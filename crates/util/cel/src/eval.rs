//! Interpreter: evaluates an expression tree under a cost meter.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use cel::Value;
use cel::common::ast::operators as op;
use cel::objects::Key;

use super::equality::UnorderedLists;
use super::functions::{self, no_overload};
use super::meter::{Meter, key_cost};
use super::tree::{Field, Loop, Macro, Node, Selection};
use super::values::{self, as_bool, as_optional, optional};
use super::{Outcome, shortened};

pub(super) struct Evaluator<'a> {
    globals: &'a [(String, Outcome)],
    unordered: &'a UnorderedLists,
    locals: Vec<(&'a str, Value)>,
    pub meter: Meter,
}

impl<'a> Evaluator<'a> {
    pub fn new(
        globals: &'a [(String, Outcome)],
        unordered: &'a UnorderedLists,
        meter: Meter,
    ) -> Self {
        Self { globals, unordered, locals: Vec::new(), meter }
    }

    pub fn eval(&mut self, node: &'a Node) -> Outcome {
        self.meter.charge(1)?;
        match node {
            Node::Constant(value) => Ok(value.clone()),
            Node::Variable(name) => self.variable(name),
            Node::Select(operand, field, selection) => {
                self.meter.charge(key_cost(&field.0) - 1)?;
                select(&self.eval(operand)?, field, *selection)
            }
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Operator(name, operands) => self.operator(name, operands),
            Node::Call { name, method, arguments } => self.call(name, *method, arguments),
            Node::Loop(repeat) => self.repeat(repeat),
        }
    }

    fn test(&mut self, node: &'a Node) -> Result<bool, String> {
        as_bool(&self.eval(node)?)
    }

    /// Evaluates what becomes part of a new value, and charges for its size.
    fn part(&mut self, node: &'a Node, is_optional: bool) -> Result<Option<Value>, String> {
        let value = self.eval(node)?;
        self.meter.weigh(&value)?;
        if !is_optional {
            return Ok(Some(value));
        }
        let content = as_optional(&value).ok_or_else(|| no_overload("?", &[&value]))?;
        Ok(content.cloned())
    }

    fn variable(&self, name: &str) -> Outcome {
        if let Some((_, value)) = self.locals.iter().rev().find(|(local, _)| *local == name) {
            return Ok(value.clone());
        }
        match self.globals.iter().find(|(global, _)| global == name) {
            Some((_, outcome)) => outcome.clone(),
            None => Err(shortened(format!("undeclared reference to '{name}'"))),
        }
    }

    fn list(&mut self, items: &'a [(Node, bool)]) -> Outcome {
        let mut list = Vec::new();
        for (item, is_optional) in items {
            list.extend(self.part(item, *is_optional)?);
        }
        Ok(Value::List(Arc::new(list)))
    }

    fn map(&mut self, entries: &'a [(Node, Node, bool)]) -> Outcome {
        let mut map = HashMap::new();
        for (key, value, is_optional) in entries {
            let key = to_key(&self.eval(key)?)?;
            self.meter.charge(key_cost(&key))?;
            map.extend(self.part(value, *is_optional)?.map(|value| (key, value)));
        }
        Ok(values::map(map))
    }

    fn call(&mut self, name: &str, method: bool, arguments: &'a [Node]) -> Outcome {
        if let ("or" | "orValue", [first, fallback]) = (name, arguments) {
            let first = self.eval(first)?;
            return match as_optional(&first) {
                Some(Some(_)) if name == "or" => Ok(first.clone()),
                Some(Some(value)) => Ok(value.clone()),
                Some(None) => self.eval(fallback),
                None => Err(no_overload(name, &[&first])),
            };
        }
        let mut evaluated = Vec::with_capacity(arguments.len());
        for argument in arguments {
            evaluated.push(self.eval(argument)?);
        }
        functions::call(name, method, &evaluated, &mut self.meter)
    }

    fn operator(&mut self, name: &str, operands: &'a [Node]) -> Outcome {
        match (name, operands) {
            (op::CONDITIONAL, [test, yes, no]) => {
                let branch = if self.test(test)? { yes } else { no };
                self.eval(branch)
            }
            (op::LOGICAL_AND | op::LOGICAL_OR, [left, right]) => {
                // Either side may decide the result, even if the other fails.
                let decisive = name == op::LOGICAL_OR;
                let left = self.test(left);
                if left == Ok(decisive) || self.test(right)? == decisive {
                    return Ok(Value::Bool(decisive));
                }
                left.map(Value::Bool)
            }
            (op::LOGICAL_NOT, [operand]) => Ok(Value::Bool(!self.test(operand)?)),
            (op::NEGATE, [operand]) => match self.eval(operand)? {
                Value::Int(n) => n.checked_neg().map(Value::Int).ok_or_else(|| "overflow".into()),
                Value::Float(n) => Ok(Value::Float(-n)),
                Value::Duration(duration) => Ok(Value::Duration(-duration)),
                other => Err(no_overload(name, &[&other])),
            },
            (_, [left, right]) => {
                let (left, right) = (self.eval(left)?, self.eval(right)?);
                binary(name, left, right, self.unordered, &mut self.meter)
            }
            _ => Err(no_overload(name, &[])),
        }
    }

    fn repeat(&mut self, repeat: &'a Loop) -> Outcome {
        let range = self.eval(&repeat.range)?;
        let (mut list, mut map) = (Vec::new(), HashMap::new());
        let (mut matches, mut failure) = (0_usize, None);
        for (key, value) in entries(&range, repeat, &mut self.meter)? {
            self.meter.charge(1)?;
            let outer = self.locals.len();
            let sole = if matches!(range, Value::Map(_)) { &key } else { &value };
            match repeat.names.as_slice() {
                [first, second] => {
                    self.locals.extend([(first.as_str(), key.clone()), (second.as_str(), value)]);
                }
                names => self.locals.extend(names.iter().map(|name| (name.as_str(), sole.clone()))),
            }
            let step = self.step(repeat);
            self.locals.truncate(outer);
            match repeat.kind {
                Macro::All | Macro::Exists => {
                    let decisive = repeat.kind == Macro::Exists;
                    match step.and_then(|result| as_bool(&result.unwrap_or(Value::Null))) {
                        Ok(result) if result == decisive => return Ok(Value::Bool(decisive)),
                        Ok(_) => {}
                        Err(error) => failure = failure.or(Some(error)),
                    }
                }
                Macro::ExistsOne => {
                    matches += usize::from(as_bool(&step?.unwrap_or(Value::Null))?);
                }
                Macro::List | Macro::SortBy => list.extend(step?),
                Macro::Map => {
                    let key = to_key(&key)?;
                    map.extend(step?.map(|value| (key, value)));
                }
                Macro::MapEntries => insert_entries(&mut map, step?)?,
                Macro::OptionalMap => return Ok(optional(step?)),
                Macro::OptionalFlatMap => return Ok(step?.unwrap_or_else(|| optional(None))),
            }
        }
        failure.map_or(Ok(()), Err)?;
        Ok(match repeat.kind {
            Macro::All => Value::Bool(true),
            Macro::Exists => Value::Bool(false),
            Macro::ExistsOne => Value::Bool(matches == 1),
            Macro::List => Value::List(Arc::new(list)),
            Macro::SortBy => sorted_by(&range, &list, &mut self.meter)?,
            Macro::Map | Macro::MapEntries => values::map(map),
            Macro::OptionalMap | Macro::OptionalFlatMap => optional(None),
        })
    }

    /// The body's value, unless the filter rejects the item.
    fn step(&mut self, repeat: &'a Loop) -> Result<Option<Value>, String> {
        if let Some(filter) = &repeat.filter
            && !self.test(filter)?
        {
            return Ok(None);
        }
        self.part(&repeat.body, false)
    }
}

type Entries<'a> = Box<dyn Iterator<Item = (Value, Value)> + 'a>;

/// The indices or keys of a range with their values. Maps are sorted, for repeatable results.
fn entries<'a>(range: &'a Value, repeat: &Loop, meter: &mut Meter) -> Result<Entries<'a>, String> {
    let of_optional = matches!(repeat.kind, Macro::OptionalMap | Macro::OptionalFlatMap);
    match (range, as_optional(range)) {
        (_, Some(content)) if of_optional => {
            Ok(Box::new(content.into_iter().map(|value| (Value::Null, value.clone()))))
        }
        (Value::List(items), _) if !of_optional => {
            Ok(Box::new((0_i64..).map(Value::Int).zip(items.iter().cloned())))
        }
        (Value::Map(map), _) if !of_optional => {
            meter.charge(map.map.keys().map(key_cost).sum())?;
            let mut sorted: Vec<_> = map.map.iter().collect();
            sorted.sort_by_key(|(key, _)| *key);
            Ok(Box::new(sorted.into_iter().map(|(key, value)| (Value::from(key), value.clone()))))
        }
        _ => Err(format!("cannot iterate over {}", values::type_name(range))),
    }
}

/// Adds the entries that one step of `transformMapEntry` has returned, if any.
fn insert_entries(map: &mut HashMap<Key, Value>, step: Option<Value>) -> Result<(), String> {
    let entries = match step {
        None => return Ok(()),
        Some(Value::Map(entries)) => entries,
        Some(other) => return Err(no_overload("transformMapEntry", &[&other])),
    };
    for (key, value) in entries.map.iter() {
        if map.insert(key.clone(), value.clone()).is_some() {
            return Err(shortened(format!("insert failed: key {key} already exists")));
        }
    }
    Ok(())
}

/// The items of a list in the order of their keys, which must have one type that can be ordered.
fn sorted_by(range: &Value, keys: &[Value], meter: &mut Meter) -> Outcome {
    let Value::List(items) = range else { return Err(no_overload("sortBy", &[range])) };
    for (key, next) in keys.iter().zip(keys.iter().cycle().skip(1)) {
        if values::type_name(key) != values::type_name(next) || compare(key, next).is_none() {
            return Err(no_overload("sortBy", &[key, next]));
        }
        let weight = meter.weigh(key)?;
        meter.charge(weight.saturating_mul(8))?;
    }
    let mut pairs: Vec<_> = keys.iter().zip(items.iter()).collect();
    pairs.sort_by(|(left, _), (right, _)| compare(left, right).unwrap_or(Ordering::Equal));
    Ok(Value::List(Arc::new(pairs.into_iter().map(|(_, item)| item.clone()).collect())))
}

fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::Bytes(left), Value::Bytes(right)) => Some(left.cmp(right)),
        _ => left.partial_cmp(right),
    }
}

fn to_key(value: &Value) -> Result<Key, String> {
    let key: Result<Key, Value> = value.clone().try_into();
    key.map_err(|value| format!("{} cannot be a map key", values::type_name(&value)))
}

fn no_such_key(key: &Key) -> String {
    match key {
        Key::String(text) => format!("no such key: {text:.200}"),
        other => format!("no such key: {other}"),
    }
}

fn select(operand: &Value, Field(name, alias): &Field, selection: Selection) -> Outcome {
    let wrapped = as_optional(operand);
    let found = match wrapped.unwrap_or(Some(operand)) {
        Some(Value::Map(map)) => map.map.get(name).or_else(|| map.map.get(alias.as_ref()?)),
        _ => None,
    };
    match selection {
        Selection::Presence => Ok(Value::Bool(found.is_some())),
        Selection::Value if wrapped.is_none() => found.cloned().ok_or_else(|| no_such_key(name)),
        _ => Ok(optional(found.cloned())),
    }
}

fn index(operand: &Value, position: &Value, is_optional: bool) -> Outcome {
    let wrapped = as_optional(operand);
    let found = match (wrapped.unwrap_or(Some(operand)), position) {
        (None, _) => return Ok(optional(None)),
        (Some(Value::Map(map)), _) => {
            let key = to_key(position)?;
            map.get(&key).cloned().ok_or_else(|| no_such_key(&key))
        }
        (Some(Value::List(items)), Value::Int(n)) => {
            let item = usize::try_from(*n).ok().and_then(|n| items.get(n));
            item.cloned().ok_or_else(|| format!("index out of bounds: {n}"))
        }
        _ => return Err(no_overload(op::INDEX, &[operand, position])),
    };
    if is_optional || wrapped.is_some() { Ok(optional(found.ok())) } else { found }
}

fn binary(
    name: &str,
    left: Value,
    right: Value,
    unordered: &UnorderedLists,
    meter: &mut Meter,
) -> Outcome {
    if matches!(name, op::INDEX | op::OPT_INDEX) {
        meter.weigh(&right)?;
        return index(&left, &right, name == op::OPT_INDEX);
    }
    if let (op::IN, Value::Map(map)) = (name, &right) {
        meter.weigh(&left)?;
        return Ok(Value::Bool(map.get(&to_key(&left)?).is_some()));
    }
    if !matches!(left, Value::Null) && !matches!(right, Value::Null) || name == op::IN {
        meter.weigh(&left)?;
        meter.weigh(&right)?;
    }
    let mismatch = || no_overload(name, &[&left, &right]);
    let order = || compare(&left, &right).ok_or_else(mismatch);
    let calculated = match (name, &left, &right) {
        (op::EQUALS, ..) => Ok(Value::Bool(unordered.equal(&left, &right, meter)?)),
        (op::NOT_EQUALS, ..) => Ok(Value::Bool(!unordered.equal(&left, &right, meter)?)),
        (op::LESS, ..) => Ok(Value::Bool(order()? == Ordering::Less)),
        (op::LESS_EQUALS, ..) => Ok(Value::Bool(order()? != Ordering::Greater)),
        (op::GREATER, ..) => Ok(Value::Bool(order()? == Ordering::Greater)),
        (op::GREATER_EQUALS, ..) => Ok(Value::Bool(order()? != Ordering::Less)),
        (op::IN, _, Value::List(items)) => Ok(Value::Bool(items.contains(&left))),
        (op::ADD, Value::Bytes(left), Value::Bytes(right)) => {
            Ok(Value::Bytes(Arc::new([left.as_slice(), right.as_slice()].concat())))
        }
        (op::ADD, ..) => left.clone() + right.clone(),
        (op::SUBSTRACT, ..) => left.clone() - right.clone(),
        (op::MULTIPLY, ..) => left.clone() * right.clone(),
        (op::DIVIDE, ..) => left.clone() / right.clone(),
        (op::MODULO, ..) => left.clone() % right.clone(),
        _ => return Err(mismatch()),
    };
    calculated.map_err(|error| match error {
        cel::ExecutionError::UnsupportedBinaryOperator(..) => mismatch(),
        other => shortened(other),
    })
}
