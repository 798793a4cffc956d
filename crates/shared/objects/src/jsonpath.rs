//! JSONPath templates: the commonly used subset of kubectl's syntax. Supports literal text,
//! `{.a.b}`, `{.a[0]}`, `{.a[*]}`, `{.a[1:-1]}`, `{.a['x.y']}`, `{.a[?(@.b=="c")]}`,
//! `{..a}`, `{.a[0,2]}`, `{range …}…{end}` and `{"\n"}`.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::str::FromStr;

use serde_json::Value;

/// Ranges and filters inside each other; the parser recurses into each.
const MAX_DEPTH: usize = 64;
/// Members of one union; each is looked up in every value found so far.
const MAX_UNION_MEMBERS: usize = 32;

/// A parsed template.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath(Vec<Part>);

#[derive(Clone, Debug, PartialEq)]
enum Part {
    Text(String),
    Path(Vec<Step>),
    Range(Vec<Step>, Vec<Part>),
}

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    Index(i64),
    All,
    /// The value and all objects and lists within it.
    Descend,
    /// What each of the paths finds, without repetitions.
    Union(Vec<Vec<Step>>),
    /// Items from `start` up to `end`; negative bounds count from the end of the list.
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        stride: usize,
    },
    /// Items where the value at the path is there and passes.
    Where(Vec<Step>, Option<Comparison>),
}

/// A comparison with a literal.
#[derive(Clone, Debug, PartialEq)]
struct Comparison {
    operator: Operator,
    literal: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl FromStr for JsonPath {
    type Err = String;

    fn from_str(template: &str) -> Result<Self, String> {
        let mut rest = template;
        let parts = parts(&mut rest, 0)?;
        Ok(Self(parts))
    }
}

/// What a template has become so far.
#[derive(Default)]
struct Rendered {
    text: String,
    /// The first item that was asked for and that its list does not have.
    beyond: Option<String>,
}

impl JsonPath {
    /// Fills the template in; what is not there is empty.
    #[must_use]
    pub fn render(&self, value: &Value) -> String {
        let mut out = Rendered::default();
        out.add(&self.0, value);
        out.text
    }

    /// Fills the template in; fields that are not there are empty.
    ///
    /// # Errors
    /// When it asks for an item that a list does not have, in kubectl's words.
    pub fn try_render(&self, value: &Value) -> Result<String, String> {
        let mut out = Rendered::default();
        out.add(&self.0, value);
        out.beyond.map_or(Ok(out.text), Err)
    }
}

impl Rendered {
    fn add(&mut self, parts: &[Part], value: &Value) {
        for part in parts {
            match part {
                Part::Text(text) => self.text.push_str(text),
                Part::Path(steps) => {
                    let found = walk(steps, value, &mut self.beyond);
                    let found: Vec<String> = found.into_iter().map(plain).collect();
                    self.text.push_str(&found.join(" "));
                }
                Part::Range(steps, body) => {
                    for item in walk(steps, value, &mut self.beyond) {
                        self.add(body, item);
                    }
                }
            }
        }
    }
}

fn walk<'a>(steps: &[Step], value: &'a Value, beyond: &mut Option<String>) -> Vec<&'a Value> {
    let mut found = vec![value];
    for step in steps {
        found = found.into_iter().flat_map(|value| advance(step, value, beyond)).collect();
        if matches!(step, Step::Union(_)) {
            let mut seen = HashSet::new();
            found.retain(|value| seen.insert(std::ptr::from_ref::<Value>(value)));
        }
    }
    found
}

fn descend<'a>(value: &'a Value, found: &mut Vec<&'a Value>) {
    if value.is_object() || value.is_array() {
        found.push(value);
        for inner in advance(&Step::All, value, &mut None) {
            descend(inner, found);
        }
    }
}

fn advance<'a>(step: &Step, value: &'a Value, beyond: &mut Option<String>) -> Vec<&'a Value> {
    let items = || value.as_array().map_or(&[][..], Vec::as_slice);
    match step {
        Step::Field(name) => value.get(name).into_iter().collect(),
        Step::Index(index) => {
            let length = i64::try_from(items().len()).unwrap_or(i64::MAX);
            let at = if *index < 0 { length + index } else { *index };
            let found = usize::try_from(at).ok().and_then(|at| items().get(at));
            if found.is_none() && value.is_array() {
                beyond.get_or_insert_with(|| {
                    format!("array index out of bounds: index {at}, length {length}")
                });
            }
            found.into_iter().collect()
        }
        Step::Slice { start, end, stride } => {
            let length = items().len();
            let position = |bound: i64| {
                let distance = usize::try_from(bound.unsigned_abs()).unwrap_or(usize::MAX);
                if bound < 0 { length.saturating_sub(distance) } else { distance.min(length) }
            };
            let range = start.map_or(0, position)..end.map_or(length, position);
            items().get(range).unwrap_or_default().iter().step_by(*stride).collect()
        }
        Step::All => match value {
            Value::Object(map) => map.values().collect(),
            _ => items().iter().collect(),
        },
        Step::Descend => {
            let mut found = Vec::new();
            descend(value, &mut found);
            found
        }
        Step::Union(paths) => paths.iter().flat_map(|path| walk(path, value, beyond)).collect(),
        Step::Where(path, test) => {
            let keep = |item: &&Value| {
                // A filter only asks whether something is there.
                let found = walk(path, item, &mut None);
                let passes = |value: &&Value| test.as_ref().is_none_or(|test| test.passes(value));
                found.first().is_some_and(passes)
            };
            items().iter().filter(keep).collect()
        }
    }
}

impl Comparison {
    /// Parses what stands between `?(` and `)`: the path, and what it is compared with.
    fn parse(text: &str) -> Result<(&str, Option<Self>), String> {
        let signs = ['=', '!', '<', '>'];
        let Some(at) = text.find(signs) else { return Ok((text.trim(), None)) };
        let rest = text[at..].trim_start_matches(signs);
        let operator = match &text[at..text.len() - rest.len()] {
            "==" => Operator::Equal,
            "!=" => Operator::NotEqual,
            "<" => Operator::Less,
            "<=" => Operator::LessOrEqual,
            ">" => Operator::Greater,
            ">=" => Operator::GreaterOrEqual,
            other => return Err(format!("unknown jsonpath operator {other:?} in {text:?}")),
        };
        let literal = rest.trim();
        let literal: Value = match unquote(literal) {
            Some(text) => text.into(),
            None => serde_json::from_str(literal).unwrap_or_else(|_| literal.into()),
        };
        Ok((text[..at].trim(), Some(Self { operator, literal })))
    }

    fn passes(&self, value: &Value) -> bool {
        let equal = plain(value) == plain(&self.literal);
        let order = match (value, &self.literal) {
            (Value::String(value), Value::String(literal)) => Some(value.cmp(literal)),
            (value, literal) => {
                let numbers = value.as_f64().zip(literal.as_f64());
                numbers.and_then(|(value, literal)| value.partial_cmp(&literal))
            }
        };
        match self.operator {
            Operator::Equal => equal,
            Operator::NotEqual => !equal,
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
        }
    }
}

fn deeper(depth: usize) -> Result<usize, String> {
    if depth == MAX_DEPTH {
        return Err(format!("jsonpath nests ranges and filters more than {MAX_DEPTH} levels deep"));
    }
    Ok(depth + 1)
}

fn parts(rest: &mut &str, depth: usize) -> Result<Vec<Part>, String> {
    let inside = depth > 0;
    let mut parts = Vec::new();
    loop {
        let Some(open) = rest.find('{') else {
            if inside {
                return Err("{range} without {end} in jsonpath".into());
            }
            if !rest.is_empty() {
                parts.push(Part::Text(rest.to_owned()));
            }
            return Ok(parts);
        };
        if open > 0 {
            parts.push(Part::Text(rest[..open].to_owned()));
        }
        let close = closing(&rest[open..])
            .ok_or_else(|| format!("unclosed action in jsonpath at {:?}", &rest[open..]))?;
        let action = rest[open + 1..open + close].trim();
        *rest = &rest[open + close + 1..];
        if action == "end" {
            return if inside {
                Ok(parts)
            } else {
                Err("{end} without {range} in jsonpath".into())
            };
        }
        parts.push(part(action, rest, depth)?);
    }
}

fn part(action: &str, rest: &mut &str, depth: usize) -> Result<Part, String> {
    if let Some(path) = action.strip_prefix("range ") {
        let steps = nested_steps(path.trim(), depth)?;
        return Ok(Part::Range(steps, parts(rest, deeper(depth)?)?));
    }
    if action.starts_with('"') || action.starts_with('\'') {
        let quote = &action[..1];
        let inner = action[1..].strip_suffix(quote).ok_or("unterminated string in jsonpath")?;
        return Ok(Part::Text(unescape(inner)));
    }
    Ok(Part::Path(steps(action, depth)?))
}

/// Position of the brace that closes the one at 0, not counting those in quotes.
fn closing(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match (c, quote) {
            _ if escaped => escaped = false,
            ('\\', _) => escaped = true,
            (c, Some(q)) if c == q => quote = None,
            ('"' | '\'', None) => quote = Some(c),
            ('}', None) => return Some(at),
            _ => {}
        }
    }
    None
}

fn unescape(text: &str) -> String {
    text.replace("\\n", "\n").replace("\\t", "\t").replace("\\\"", "\"")
}

fn steps(path: &str, depth: usize) -> Result<Vec<Step>, String> {
    let mut rest = path.strip_prefix(['$', '@']).unwrap_or(path);
    let mut steps = Vec::new();
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix('[') {
            let close = bracket(after).ok_or_else(|| format!("unclosed [ in jsonpath {path:?}"))?;
            steps.push(subscripts(&after[..close], depth)?);
            rest = &after[close + 1..];
            continue;
        }
        if rest.starts_with("..") {
            if steps.contains(&Step::Descend) {
                return Err(format!("jsonpath {path:?} may contain .. only once"));
            }
            steps.push(Step::Descend);
            rest = &rest[1..];
        }
        rest = rest.strip_prefix('.').unwrap_or(rest);
        let (name, after) = field(rest, &['.', '[']);
        rest = after;
        match name.as_str() {
            "" if rest.starts_with('[') || rest.is_empty() => {}
            "" => return Err(format!("invalid jsonpath {path:?}")),
            "*" => steps.push(Step::All),
            _ => steps.push(Step::Field(name)),
        }
    }
    Ok(steps)
}

/// The path of a range, a filter or a union's member. Nested steps that find overlapping values
/// would take exponential time.
fn nested_steps(path: &str, depth: usize) -> Result<Vec<Step>, String> {
    let steps = steps(path, depth)?;
    if steps.iter().any(|step| matches!(step, Step::Descend | Step::Union(_))) {
        return Err("jsonpath ranges, filters and unions cannot contain .. or a union".into());
    }
    Ok(steps)
}

/// A field's name up to the next of `ends`; a backslash keeps what follows it in the name.
fn field<'t>(text: &'t str, ends: &[char]) -> (String, &'t str) {
    let mut name = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => name.extend(chars.next().map(|(_, c)| c)),
            c if ends.contains(&c) => return (name, &text[at..]),
            c => name.push(c),
        }
    }
    (name, "")
}

fn bracket(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match (c, quote) {
            (c, Some(q)) if c == q => quote = None,
            (_, Some(_)) => {}
            ('"' | '\'', None) => quote = Some(c),
            ('[', None) => depth += 1,
            (']', None) if depth == 0 => return Some(at),
            (']', None) => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Parses one subscript, or a union of several. A quoted member of a union is a path.
fn subscripts(inner: &str, depth: usize) -> Result<Step, String> {
    let mut quote = None;
    let is_separator = |c: char| {
        match quote {
            Some(open) if open == c => quote = None,
            None if c == '"' || c == '\'' => quote = Some(c),
            _ => {}
        }
        c == ',' && quote.is_none()
    };
    let members: Vec<&str> = inner.split(is_separator).map(str::trim).collect();
    if members.len() == 1 || inner.trim_start().starts_with('?') {
        return subscript(inner, depth);
    }
    if members.len() > MAX_UNION_MEMBERS {
        return Err(format!("a jsonpath union may have at most {MAX_UNION_MEMBERS} members"));
    }
    let paths = members.into_iter().map(|member| match unquote(member) {
        Some(path) => nested_steps(path, deeper(depth)?),
        None => Ok(vec![subscript(member, depth)?]),
    });
    let paths = paths.collect::<Result<Vec<_>, String>>()?;
    if paths.iter().any(Vec::is_empty) {
        return Err(format!("empty member in jsonpath union [{inner}]"));
    }
    Ok(Step::Union(paths))
}

fn subscript(inner: &str, depth: usize) -> Result<Step, String> {
    let inner = inner.trim();
    if inner == "*" {
        return Ok(Step::All);
    }
    if let Ok(index) = inner.parse() {
        return Ok(Step::Index(index));
    }
    if let Some(slice) = slice(inner) {
        return Ok(slice);
    }
    if let Some(name) = unquote(inner) {
        // To Kubernetes this is a path too, so that dots in names have backslashes.
        return Ok(Step::Field(field(name, &[]).0));
    }
    let test = inner
        .strip_prefix("?(")
        .and_then(|text| text.strip_suffix(')'))
        .ok_or_else(|| format!("invalid or unsupported jsonpath subscript [{inner}]"))?;
    let (path, comparison) = Comparison::parse(test)?;
    Ok(Step::Where(nested_steps(path, deeper(depth)?)?, comparison))
}

/// Parses `start:end` or `start:end:stride`; each number is optional.
fn slice(text: &str) -> Option<Step> {
    let number = |text: &str| match text.trim() {
        "" => Some(None),
        digits => digits.parse::<i64>().ok().map(Some),
    };
    let (start, rest) = text.split_once(':')?;
    let (end, stride) = rest.split_once(':').unwrap_or((rest, ""));
    let stride = usize::try_from(number(stride)?.unwrap_or(1)).ok().filter(|stride| *stride > 0)?;
    Some(Step::Slice { start: number(start)?, end: number(end)?, stride })
}

fn unquote(text: &str) -> Option<&str> {
    let quote = ['"', '\''].into_iter().find(|q| text.starts_with(*q))?;
    text[1..].strip_suffix(quote)
}

/// A scalar without quotes, anything else as JSON.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

#[cfg(test)]
#[path = "jsonpath_test.rs"]
mod tests;
