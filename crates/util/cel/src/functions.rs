//! CEL functions: their signatures, their cost, and the calls into the libraries.

use std::ops::RangeInclusive;
use std::sync::Arc;

use cel::common::ast::{CallExpr, Expr};
use cel::{Context, IdedExpr, Value};
use kube_cel::KubeCelExt;

use super::meter::{BYTES_PER_UNIT, Meter};
use super::{Outcome, shortened, time, values};
use crate::pattern::Pattern;

/// Identifiers that qualify a function's name, as in `sets.contains`.
pub(super) const PREFIXES: &[&str] =
    &["base64", "format", "ip", "jsonpatch", "lists", "math", "optional", "sets", "strings"];

/// The least and the most arguments, including the receiver, and the functions that take them. The
/// libraries ignore surplus arguments.
const SIGNATURES: &[(usize, usize, &str)] = &[
    (
        0,
        0,
        "optional.none format.dns1123Label format.dns1123Subdomain format.dns1035Label \
            format.dns1035LabelPrefix format.dns1123LabelPrefix format.dns1123SubdomainPrefix \
            format.qualifiedName format.labelValue format.uri format.uuid format.byte format.date \
            format.datetime",
    ),
    (
        1,
        1,
        "size type dyn bool string bytes double int uint duration timestamp value hasValue \
            optional.of optional.ofNonZeroValue optional.unwrap unwrapOpt quantity \
            isQuantity isInteger asInteger asApproximateFloat sign isSorted sum min max sort \
            distinct first last reverse lists.range jsonpatch.escapeKey base64.decode \
            base64.encode url isURL getScheme getHost getHostname getPort getEscapedPath getQuery \
            lowerAscii upperAscii trim strings.quote format.named major minor patch ip isIP \
            ip.isCanonical family isLoopback isUnspecified isLinkLocalMulticast \
            isLinkLocalUnicast isGlobalUnicast cidr isCIDR prefixLength masked math.ceil \
            math.floor math.round math.trunc math.abs math.sign math.isInf math.isNaN \
            math.isFinite math.bitNot math.sqrt",
    ),
    (
        1,
        2,
        "flatten join semver isSemver getFullYear getMonth getDayOfYear getDayOfMonth getDate \
            getDayOfWeek getHours getMinutes getSeconds getMilliseconds",
    ),
    (1, 64, "math.greatest math.least"),
    (
        2,
        2,
        "contains startsWith endsWith matches find or orValue add sub isGreaterThan isLessThan \
            compareTo sets.contains sets.equivalent sets.intersects format charAt validate \
            containsIP containsCIDR math.bitAnd math.bitOr math.bitXor math.bitShiftLeft \
            math.bitShiftRight",
    ),
    (2, 3, "findAll split substring indexOf lastIndexOf"),
    (3, 3, "slice"),
    (3, 4, "replace"),
];

/// Fixed cost of a call into a library, and of starting a match.
const CALL_COST: usize = 16;

thread_local! {
    static LIBRARY: Context<'static> = Context::default().with_all();
}

/// How many arguments a function takes, including the receiver; `None` if it is unknown.
pub(super) fn arity(name: &str) -> Option<RangeInclusive<usize>> {
    let found = SIGNATURES.iter().find(|(_, _, names)| names.split(' ').any(|known| known == name));
    found.map(|(least, most, _)| *least..=*most)
}

pub(super) fn no_overload(name: &str, arguments: &[&Value]) -> String {
    let types: Vec<_> = arguments.iter().map(|value| values::type_name(value)).collect();
    format!("no such overload: '{name}' applied to ({})", types.join(", "))
}

/// Calls a function. Those that the libraries lack, or run at needless cost, are defined here.
pub(super) fn call(name: &str, method: bool, arguments: &[Value], meter: &mut Meter) -> Outcome {
    let size = |size: usize| Value::Int(size as i64);
    let mismatch = || no_overload(name, &arguments.iter().collect::<Vec<_>>());
    match (name, arguments) {
        ("size", [Value::List(items)]) => return Ok(size(items.len())),
        ("size", [Value::Map(map)]) => return Ok(size(map.map.len())),
        ("type", [value]) => return Ok(values::type_named(values::type_name(value))),
        ("dyn", [value])
        | ("bool", [value @ Value::Bool(_)])
        | ("bytes", [value @ Value::Bytes(_)])
        | ("duration", [value @ Value::Duration(_)])
        | ("timestamp", [value @ Value::Timestamp(_)]) => return Ok(value.clone()),
        ("hasValue", [value]) => {
            return Ok(Value::Bool(values::as_optional(value).ok_or_else(mismatch)?.is_some()));
        }
        ("value", [value]) => {
            let content = values::as_optional(value).ok_or_else(mismatch)?;
            return content.cloned().ok_or_else(|| "optional.none() dereference".to_owned());
        }
        _ => {}
    }
    let weights = arguments.iter().map(|argument| meter.weigh(argument));
    let weights = weights.collect::<Result<Vec<_>, _>>()?;
    if let Some(read) = time::accessor(name) {
        meter.charge(CALL_COST)?;
        let (instant, zone) = match arguments {
            [Value::Timestamp(instant)] => (instant, None),
            [Value::Timestamp(instant), Value::String(zone)] => (instant, Some(zone.as_str())),
            [Value::Duration(_)] => return library(name, method, arguments),
            _ => return Err(mismatch()),
        };
        return time::local(instant.timestamp_millis(), zone).map(read).map(Value::Int);
    }
    match (name, arguments) {
        ("size", [Value::String(text)]) => Ok(size(text.chars().count())),
        ("string", [Value::Bool(value)]) => Ok(Value::from(value.to_string())),
        ("int", [Value::Timestamp(time)]) => Ok(Value::Int(time.timestamp())),
        ("bool", [Value::String(text)]) => match text.as_str() {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(Value::Bool(true)),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(Value::Bool(false)),
            _ => Err("the string is not a bool".to_owned()),
        },
        ("contains", [Value::String(text), Value::String(part)]) => {
            Ok(Value::Bool(text.contains(part.as_str())))
        }
        ("startsWith", [Value::String(text), Value::String(part)]) => {
            Ok(Value::Bool(text.starts_with(part.as_str())))
        }
        ("endsWith", [Value::String(text), Value::String(part)]) => {
            Ok(Value::Bool(text.ends_with(part.as_str())))
        }
        ("matches", [Value::String(text), Value::String(source)]) => {
            Ok(Value::Bool(pattern(source, text, meter)?.is_match(text)))
        }
        ("optional.unwrap" | "unwrapOpt", [Value::List(items)]) => {
            let contents: Option<Vec<_>> = items.iter().map(values::as_optional).collect();
            let present = contents.ok_or_else(mismatch)?.into_iter().flatten().cloned();
            Ok(Value::List(Arc::new(present.collect())))
        }
        ("bool" | "contains" | "matches", _) => Err(mismatch()),
        _ => {
            if let ("find" | "findAll", [Value::String(text), Value::String(source), ..]) =
                (name, arguments)
            {
                // The library compiles the pattern on each call.
                let bytes = pattern(source, text, meter)?.bytes;
                meter.charge(bytes / BYTES_PER_UNIT)?;
            }
            meter.charge(surcharge(name, arguments, &weights).saturating_add(CALL_COST))?;
            let result = library(name, method, arguments)?;
            meter.weigh(&result)?;
            if name == "quantity" {
                check_quantity(&result)?;
            }
            Ok(result)
        }
    }
}

/// The library's comparisons overflow silently on quantities far outside Kubernetes' range.
fn check_quantity(quantity: &Value) -> Result<(), String> {
    match library("asApproximateFloat", true, std::slice::from_ref(quantity))? {
        Value::Float(size) if size == 0.0 || (0.9e-9..1e19).contains(&size.abs()) => Ok(()),
        _ => Err("the quantity is out of range".to_owned()),
    }
}

/// Returns a compiled pattern, and charges for matching `text` against it.
fn pattern(source: &str, text: &str, meter: &mut Meter) -> Result<Arc<Pattern>, String> {
    let pattern = match Pattern::cached(source) {
        Some(pattern) => pattern,
        None => {
            let compiled = Pattern::compile(source);
            meter.charge(compiled.as_ref().map_or(500_000, |pattern| pattern.bytes / 8))?;
            compiled.map_err(|why| format!("invalid regular expression: {why}"))?
        }
    };
    meter.charge(CALL_COST + pattern.bytes / 4096)?;
    meter.charge(text.len().saturating_mul(pattern.width) / BYTES_PER_UNIT)?;
    Ok(pattern)
}

/// The cost, known before the call, of functions whose work or result outgrows their arguments.
fn surcharge(name: &str, arguments: &[Value], weights: &[usize]) -> usize {
    let weight = |index: usize| weights.get(index).copied().unwrap_or(1);
    match (name, arguments) {
        ("lists.range", [Value::Int(count)]) => usize::try_from(*count).unwrap_or(0),
        ("replace", [Value::String(text), Value::String(from), Value::String(to), ..]) => {
            text.matches(from.as_str()).count().saturating_mul(to.len()) / BYTES_PER_UNIT
        }
        ("split", [Value::String(text), Value::String(separator), ..]) => {
            text.matches(separator.as_str()).count()
        }
        ("findAll", [Value::String(text), ..]) => text.len().saturating_mul(1 + text.len() / 256),
        ("join", [Value::List(items), _]) => items.len().saturating_mul(weight(1)),
        // A precision can produce 64 KiB.
        ("format", [Value::String(text), _]) => text.matches("%.").count().saturating_mul(4096),
        ("distinct" | "sum", [Value::List(items)])
            if name == "distinct"
                || matches!(items.first(), Some(Value::String(_) | Value::List(_))) =>
        {
            items.len().saturating_mul(weight(0)) / 4
        }
        ("sort", _) => weight(0).saturating_mul(8),
        ("indexOf" | "lastIndexOf", [Value::String(text), ..]) => {
            text.len().saturating_mul(weight(1)) / 4
        }
        _ if name.starts_with("sets.") => weight(0).saturating_mul(weight(1)) / 4,
        _ => 0,
    }
}

/// Calls a function of `cel` or `kube-cel`, which take their arguments only as expressions.
pub(super) fn library(name: &str, method: bool, arguments: &[Value]) -> Outcome {
    LIBRARY.with(|root| {
        let mut scope = root.new_inner_scope();
        let mut args = Vec::new();
        for (index, argument) in arguments.iter().enumerate() {
            let variable = format!("a{index}");
            scope.add_variable_from_value(variable.as_str(), argument.clone());
            args.push(IdedExpr { id: 0, expr: Expr::Ident(variable) });
        }
        // Functions with a variable number of arguments need the first one as their receiver.
        let method = method || matches!(name, "semver" | "isSemver");
        let target = (method && !args.is_empty()).then(|| Box::new(args.remove(0)));
        let call = CallExpr { func_name: name.to_owned(), target, args };
        scope.resolve(&IdedExpr { id: 0, expr: Expr::Call(call) }).map_err(shortened)
    })
}
