//! The pattern of a search, matched in steps of bounded cost.
//!
//! At worst, a byte of text costs one step for each state of the pattern: minutes for a large pattern and a line of
//! 1 MiB. The fast engine cannot be interrupted, so it gets only as much text as [`STEP_COST`] allows. A longer line
//! goes through a lazy DFA, which can stop at any byte.

use std::ops::Range;

use knarr_value::pattern;
use memchr::memchr;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::{start, syntax};

/// The memory limit of a compiled pattern.
const REGEX_BYTES_MAX: usize = 2 << 20;
/// The budget of one step, in bytes times NFA states: about 30 ms at worst, and usually far below 1 ms.
const STEP_COST: usize = 4 << 20;
pub(crate) const ESCAPE: u8 = 0x1b;
/// The ways to write the escape character in a pattern.
const ESCAPE_SPELLINGS: [&str; 4] = ["\x1b", r"\x1b", r"\x1B", r"\033"];
const NEVER_FAILS: &str = "the DFA has no bytes to quit at, and no limit for clearing its cache";

#[derive(Clone, Debug)]
pub(crate) struct Grep {
    regex: Regex,
    dfa: DFA,
    /// Maximum number of bytes matched in one step.
    pub step_bytes: usize,
    /// Whether searching many lines at once gives the same result as searching them one by one.
    pub can_scan_blocks: bool,
    /// Lines are matched without their color codes, unless the pattern contains the escape character.
    pub ignores_colors: bool,
}

/// How far a long line has been matched.
#[derive(Default)]
pub(crate) struct MatchProgress {
    cache: Option<Box<Cache>>,
    /// The offset reached in the line, and the DFA state at that offset.
    reached: Option<(usize, LazyStateID)>,
}

impl Grep {
    pub fn new(text: &str) -> Result<Grep, String> {
        if let Some(error) = pattern::syntax_error(text) {
            let error = error.trim_start_matches("error parsing regexp: ").replace('\n', "\\n");
            return Err(format!("invalid pattern: {error}"));
        }
        let (regex, dfa) = compile(&pattern::translate_go_syntax(text)).ok_or("invalid pattern: it is too large")?;
        let clears_flags =
            text.split("(?").skip(1).any(|rest| rest.trim_start_matches(char::is_alphabetic).starts_with('-'));
        let fits_blocks = !text.contains("\\A") && !text.contains("\\z") && !clears_flags;
        Ok(Grep {
            step_bytes: STEP_COST.div_ceil(dfa.get_nfa().states().len()),
            regex,
            dfa,
            can_scan_blocks: fits_blocks,
            ignores_colors: !ESCAPE_SPELLINGS.iter().any(|spelling| text.contains(spelling)),
        })
    }

    /// Finds the first match in `lines`, which must not exceed `step_bytes`.
    pub fn find(&self, lines: &[u8]) -> Option<Range<usize>> {
        self.regex.find(lines).map(|found| found.range())
    }

    /// Whether the line matches. None means undecided: call again with the same arguments.
    pub fn match_step(&self, line: &[u8], progress: &mut MatchProgress) -> Option<bool> {
        if line.len() <= self.step_bytes {
            return Some(self.regex.is_match(line));
        }
        let cache = progress.cache.get_or_insert_with(|| Box::new(self.dfa.create_cache()));
        let begin = || (0, self.dfa.start_state(cache, &start::Config::new()).expect(NEVER_FAILS));
        let (offset, mut state) = progress.reached.take().unwrap_or_else(begin);
        let end = line.len().min(offset + self.step_bytes);
        for &byte in &line[offset..end] {
            state = self.dfa.next_state(cache, state, byte).expect(NEVER_FAILS);
            if state.is_match() || state.is_dead() {
                return Some(state.is_match());
            }
        }
        if end < line.len() {
            progress.reached = Some((end, state));
            return None;
        }
        Some(self.dfa.next_eoi_state(cache, state).expect(NEVER_FAILS).is_match())
    }
}

/// The line without its color codes, which have the form `ESC [ 1;31 m`.
pub(crate) fn without_colors(mut line: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(line.len());
    while let Some(at) = memchr(ESCAPE, line) {
        let after_code = line[at + 1..].strip_prefix(b"[").and_then(|rest| {
            let parameters = rest.iter().take_while(|&&byte| byte.is_ascii_digit() || byte == b';').count();
            rest[parameters..].strip_prefix(b"m")
        });
        plain.extend_from_slice(&line[..at + usize::from(after_code.is_none())]);
        line = after_code.unwrap_or(&line[at + 1..]);
    }
    plain.extend_from_slice(line);
    plain
}

fn compile(pattern: &str) -> Option<(Regex, DFA)> {
    let parsed = syntax::parse_with(pattern, &syntax::Config::new().multi_line(true).utf8(false)).ok()?;
    // Disable capture groups, because each would take memory in every state.
    let (limit, captures) = (Some(REGEX_BYTES_MAX), WhichCaptures::Implicit);
    let config = Regex::config().utf8_empty(false).nfa_size_limit(limit).which_captures(captures);
    let regex = Regex::builder().configure(config).build_from_hir(&parsed).ok()?;
    let config = thompson::Config::new().utf8(false).nfa_size_limit(limit).which_captures(captures);
    let nfa = thompson::Compiler::new().configure(config).build_from_hir(&parsed).ok()?;
    let dfa = DFA::builder().configure(DFA::config().skip_cache_capacity_check(true)).build_from_nfa(nfa).ok()?;
    Some((regex, dfa))
}
