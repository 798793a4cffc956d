//! Fuzz targets for the parsers of untrusted input; `FUZZ_TARGET` selects one. See `fuzz/run`.
//!
//! A target fails on a panic, a stack overflow, a broken property, or too much time or memory.
#![no_main]

mod dns;
// A private module that depends on nothing else in its crate.
#[allow(dead_code)]
#[path = "../../crates/shared/pod-streams/src/spdy.rs"]
mod spdy;

use std::alloc::System;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use futures::FutureExt as _;
use quorate_compose::translate::{TranslateOptions, translate};
use quorate_compose::{MemoryFiles, Options};
use quorate_objects::jsonpath::JsonPath;
use quorate_objects::{FieldSelector, Selector, kinds, manifest};
use quorate_registry::{ObjectKey, PatchKind, apply_patch};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// libFuzzer's `-malloc_limit_mb` needs a sanitizer, which stable Rust does not have. This aborts
/// instead when the heap grows beyond the limit, of which the regex cache may take 64 MiB.
#[global_allocator]
static HEAP: cap::Cap<System> = cap::Cap::new(System, 192 << 20);

static TARGET: LazyLock<fn(&[u8])> =
    LazyLock::new(|| match std::env::var("FUZZ_TARGET").unwrap_or_default().as_str() {
        "cel" => {
            // libFuzzer's hook aborts even on the panics of library functions that the evaluator
            // catches. One that escapes still fails the target.
            std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));
            cel
        }
        "compose" => compose,
        "dns" => dns::packet,
        "hpack" => hpack,
        "jsonpath" => jsonpath,
        "patch" => patch,
        "protobuf" => protobuf,
        "schema" => schema,
        "selector" => selector,
        "spdy" => spdy,
        "yaml" => yaml,
        other => panic!("FUZZ_TARGET: unknown target {other:?}"),
    });

libfuzzer_sys::fuzz_target!(|input: &[u8]| TARGET(input));

static POD: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "a", "labels": {"app": "web", "a.b/c": ""}, "finalizers": ["x", "y"]},
        "spec": {"containers": [
            {"name": "a", "image": "a:1", "env": [{"name": "X", "value": "1"}]},
            {"name": "b", "ports": [{"containerPort": 80}, {"containerPort": 53}]},
        ]},
    })
});

/// What is accepted can be stored as JSON, and reads the same from there.
fn yaml(input: &[u8]) {
    if let Ok(value) = manifest::parse_yaml(input) {
        let text = value.to_string();
        assert!(text.len() <= (8 << 20) + 64 * input.len(), "expanded to {} bytes", text.len());
        manifest::parse_json(text.as_bytes()).expect("accepted YAML is valid JSON");
    }
    if let Ok(text) = str::from_utf8(input) {
        let _ = manifest::parse(text);
    }
}

fn protobuf(input: &[u8]) {
    if let Ok(value) = quorate_api::protobuf::decode(input) {
        assert!(value["kind"].is_string() && value["apiVersion"].is_string());
    }
}

/// The frames do not depend on how the bytes arrive.
fn spdy(input: &[u8]) {
    let frames = |piece: usize| {
        let (mut decoder, mut frames) = (spdy::Decoder::default(), Vec::new());
        for bytes in input.chunks(piece) {
            decoder.push(bytes);
            while let Some(frame) = decoder.next()? {
                frames.push(frame);
            }
        }
        Ok::<_, spdy::SpdyError>(frames)
    };
    assert_eq!(frames(usize::MAX), frames(7));
}

/// The output does not depend on how the bytes arrive, and differs from the input only by a rewrite.
fn hpack(input: &[u8]) {
    fn read(connection: impl AsyncRead + Unpin) -> Vec<u8> {
        let mut output = Vec::new();
        let mut rewrite = quorate_net_util::AuthorityRewrite::new(connection, Arc::default());
        rewrite.read_to_end(&mut output).now_or_never().expect("never blocks").expect("no error");
        output
    }
    let whole = read(input);
    let (first, second) =
        input.split_at(input.last().map_or(0, |at| usize::from(*at) % input.len()));
    assert_eq!(whole, read(first.chain(second)));
    assert!(whole == input || whole.windows(10).any(|bytes| bytes == b"\x09localhost"));
}

/// Each line is a patch that is applied, in every format, to the result of the one before.
fn patch(input: &[u8]) {
    let key = ObjectKey::new(&kinds::POD, "default", "a");
    for kind in [PatchKind::Json, PatchKind::Merge, PatchKind::Strategic] {
        let mut object = POD.clone();
        for line in input.split(|byte| *byte == b'\n').take(3) {
            let Ok(body) = serde_json::from_slice(line) else { return };
            let Ok(patched) = apply_patch(&key, kind, &body, object) else { break };
            assert!(patched["metadata"].is_object());
            object = patched;
        }
    }
}

fn jsonpath(input: &[u8]) {
    if let Ok(path) = String::from_utf8_lossy(input).parse::<JsonPath>() {
        let text = path.render(&POD);
        assert!(path.try_render(&POD).ok().is_none_or(|strict| strict == text));
    }
}

/// A label selector reads back from its own text.
fn selector(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(selector) = Selector::parse(&text) {
        let _ = selector.matches(&BTreeMap::from([("app".into(), "web".into())]));
        assert_eq!(Selector::parse(&selector.to_string()), Ok(selector));
    }
    if let Ok(selector) = FieldSelector::parse(&text) {
        selector.matches(|path| (path == "metadata.name").then_some("a"));
    }
}

/// The input is the schema of a CRD's `spec`. Its defaults exercise patterns and validation.
fn schema(input: &[u8]) {
    let Ok(spec) = serde_json::from_slice::<Value>(input) else { return };
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster",
            "names": {"plural": "things", "singular": "thing", "kind": "Thing", "listKind": "Things"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {
                "openAPIV3Schema": {"type": "object", "properties": {"spec": spec}},
            }}],
        },
    });
    let _ = kinds::CUSTOM_RESOURCE_DEFINITION.validate(&definition);
}

fn cel(input: &[u8]) {
    if let Ok(program) = quorate_objects::cel::compile(&String::from_utf8_lossy(input)) {
        let _ = program.evaluate(&[("self", &POD), ("oldSelf", &Value::Null)]);
    }
}

/// The input is up to three files, separated by NUL. A project is translated, or refused with a reason.
fn compose(input: &[u8]) {
    let names = ["/app/compose.yaml", "/app/.env", "/app/other.yaml"];
    let files = names.into_iter().zip(input.split(|byte| *byte == 0));
    let site = MemoryFiles::default().with("/app/site/index.html", "hello");
    let files = files.fold(site, |files, (name, contents)| files.with(name, contents));
    let options = Options { working_directory: "/app".into(), ..Options::default() };
    let translated = quorate_compose::load(&options, &files)
        .and_then(|project| translate(&project, &TranslateOptions::default(), &files));
    if let Err(diagnostics) = translated {
        assert!(!diagnostics.to_string().is_empty());
    }
}
