//! Cost meter: bounds the time and the memory of one evaluation.

use cel::Value;
use cel::objects::Key;

use super::values;

/// Bytes of text that cost one unit.
pub(super) const BYTES_PER_UNIT: usize = 16;
/// Nesting of a value. Each value that an expression builds is weighed, so none is much deeper.
const MAX_DEPTH: usize = 160;

pub(super) struct Meter {
    remaining: usize,
}

impl Meter {
    pub fn new(budget: usize) -> Self {
        Self { remaining: budget }
    }

    pub fn remaining(&self) -> usize {
        self.remaining
    }

    /// After one failure all further charges fail, so `||` and `&&` cannot absorb the error.
    pub fn charge(&mut self, units: usize) -> Result<(), String> {
        let left = self.remaining.checked_sub(units);
        self.remaining = left.unwrap_or(0);
        match left {
            Some(_) => Ok(()),
            None => Err("cost limit exceeded; simplify the expression or the object".to_owned()),
        }
    }

    /// Charges for the whole of a value, and returns its cost.
    pub fn weigh(&mut self, value: &Value) -> Result<usize, String> {
        let before = self.remaining;
        self.visit(value, 0)?;
        Ok(before - self.remaining)
    }

    fn visit(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!("a value is nested more than {MAX_DEPTH} deep"));
        }
        self.charge(1)?;
        match value {
            Value::String(text) => self.charge(text.len() / BYTES_PER_UNIT),
            Value::Bytes(bytes) => self.charge(bytes.len() / BYTES_PER_UNIT),
            Value::List(items) => items.iter().try_for_each(|item| self.visit(item, depth + 1)),
            Value::Map(map) => map.map.iter().try_for_each(|(key, value)| {
                self.charge(key_cost(key))?;
                self.visit(value, depth + 1)
            }),
            _ => match values::as_optional(value) {
                Some(Some(inner)) => self.visit(inner, depth + 1),
                _ => Ok(()),
            },
        }
    }
}

pub(super) fn key_cost(key: &Key) -> usize {
    match key {
        Key::String(text) => 1 + text.len() / BYTES_PER_UNIT,
        _ => 1,
    }
}
