//! Regular expressions of CRD schemas, compiled on first use and kept in a cache of bounded size.
//!
//! Stored CRDs therefore cost nothing to load, whatever patterns they have.

use std::sync::{Arc, LazyLock};

use quick_cache::{Weighter, sync::Cache};
use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::{Input, meta};
use regex_syntax::ast::{self, Ast, ClassSetItem, Flag};
use regex_syntax::hir::{self, Hir, HirKind};

/// Compiled size of all distinct patterns of one CRD.
pub const MAX_TOTAL_BYTES: usize = 32 << 20;
/// Size of one automaton. Stored CRDs may need all of it, so it must not be lowered.
const MAX_AUTOMATON_BYTES: usize = 1 << 20;
/// Compiled patterns that are kept, of all CRDs together.
const CACHE_BYTES: u64 = 64 << 20;
/// Estimates of what is spent before an automaton's size is known: on each byte of a pattern, on
/// each Unicode class, and on each class whose case is folded across much of Unicode.
const TEXT_BYTES: usize = 32;
const CLASS_BYTES: usize = 4 << 10;
const FOLDED_CLASS_BYTES: usize = 128 << 10;
/// What a compiled pattern takes beside its automata.
const OVERHEAD_BYTES: usize = 2 << 10;

static CACHE: LazyLock<Cache<String, Arc<Pattern>, BySize>> =
    LazyLock::new(|| Cache::with_weighter(32, CACHE_BYTES, BySize));

#[derive(Clone)]
struct BySize;

impl Weighter<String, Arc<Pattern>> for BySize {
    fn weight(&self, _: &String, pattern: &Arc<Pattern>) -> u64 {
        pattern.bytes as u64
    }
}

/// A compiled pattern.
pub struct Pattern {
    regex: meta::Regex,
    /// What it takes to compile and to keep.
    pub bytes: usize,
    /// Upper bound of the steps that matching takes for each byte of text.
    pub width: usize,
}

impl Pattern {
    /// The pattern, if it has been compiled lately.
    pub fn cached(text: &str) -> Option<Arc<Self>> {
        CACHE.get(text)
    }

    /// Compiles a pattern in Go's syntax and caches it.
    ///
    /// # Errors
    /// Why it is invalid or too large.
    pub fn compile(text: &str) -> Result<Arc<Self>, String> {
        let too_large = || {
            "it is too large when compiled; use smaller repetitions, and ASCII classes such as \
             [A-Za-z] instead of \\pL"
        };
        if text.len() > MAX_TOTAL_BYTES / TEXT_BYTES / 4 {
            return Err(too_large().into());
        }
        let source = super::go_regex::translate(text);
        let ast = ast::parse::Parser::new().parse(&source);
        let ast = ast.map_err(|error| format!("error: {}", error.kind()))?;
        let Ok(classes) = ast::visit(&ast, Classes::default());
        let estimate = OVERHEAD_BYTES + source.len() * TEXT_BYTES + classes;
        if estimate > MAX_TOTAL_BYTES {
            return Err(too_large().into());
        }
        let hir = hir::translate::Translator::new().translate(&source, &ast);
        let hir = hir.map_err(|error| format!("error: {}", error.kind()))?;
        let build = |captures| {
            let config = meta::Config::new()
                .nfa_size_limit(Some(MAX_AUTOMATON_BYTES))
                .which_captures(captures)
                .dfa(false)
                .onepass(false);
            meta::Builder::new().configure(config).build_from_hir(&hir).map_err(|_| too_large())
        };
        // Groups count towards the size limit. Matching ignores them: it would need memory for
        // each group in each state.
        if hir.properties().explicit_captures_len() > 0 {
            build(WhichCaptures::All)?;
        }
        let regex = build(WhichCaptures::Implicit)?;
        let bytes = estimate + regex.memory_usage();
        let pattern = Arc::new(Self { regex, bytes, width: width(&hir) });
        CACHE.insert(text.to_owned(), Arc::clone(&pattern));
        Ok(pattern)
    }

    pub fn is_match(&self, text: &str) -> bool {
        // The regex's own pool would keep megabytes of scratch space for each thread.
        let mut scratch = self.regex.create_cache();
        self.regex.search_half_with(&mut scratch, &Input::new(text).earliest(true)).is_some()
    }
}

/// The nodes of an expression with its repetitions written out. The parser bounds the recursion.
fn width(hir: &Hir) -> usize {
    let inner = match hir.kind() {
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 0,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => width(&group.sub),
        HirKind::Repetition(repeated) => {
            let times = repeated.max.unwrap_or(repeated.min).max(1);
            width(&repeated.sub).saturating_mul(times as usize)
        }
        HirKind::Concat(all) | HirKind::Alternation(all) => {
            all.iter().map(width).fold(0, usize::saturating_add)
        }
    };
    inner.saturating_add(1)
}

/// Estimates what it costs to expand the character classes of a pattern.
#[derive(Default)]
struct Classes {
    /// Such as `\pL`.
    named: usize,
    /// Classes that `(?i)` folds one character at a time.
    foldable: usize,
    /// Does one of those reach beyond ASCII?
    wide: bool,
    ignores_case: bool,
}

impl ast::Visitor for Classes {
    type Output = usize;
    type Err = std::convert::Infallible;

    fn finish(self) -> Result<usize, Self::Err> {
        let folded = if self.ignores_case && self.wide { self.foldable } else { 0 };
        Ok(self.named * CLASS_BYTES + folded * FOLDED_CLASS_BYTES)
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), Self::Err> {
        let ignores_case = |flags: &ast::Flags| flags.flag_state(Flag::CaseInsensitive).is_some();
        match ast {
            Ast::Flags(set) => self.ignores_case |= ignores_case(&set.flags),
            Ast::Group(group) => self.ignores_case |= group.flags().is_some_and(ignores_case),
            Ast::ClassPerl(_) => self.named += 1,
            Ast::ClassBracketed(_) => self.foldable += 1,
            Ast::ClassUnicode(_) => {
                self.named += 1;
                self.foldable += 1;
                self.wide = true;
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        let (named, foldable, wide) = match item {
            ClassSetItem::Perl(_) => (1, 0, true),
            ClassSetItem::Unicode(_) => (1, 1, true),
            ClassSetItem::Bracketed(class) => (0, 1, class.negated),
            ClassSetItem::Ascii(class) => (0, 0, class.negated),
            ClassSetItem::Range(range) => (0, 0, !range.end.c.is_ascii()),
            _ => (0, 0, false),
        };
        self.named += named;
        self.foldable += foldable;
        self.wide |= wide;
        Ok(())
    }

    fn visit_class_set_binary_op_pre(
        &mut self,
        _: &ast::ClassSetBinaryOp,
    ) -> Result<(), Self::Err> {
        self.foldable += 2;
        Ok(())
    }
}
