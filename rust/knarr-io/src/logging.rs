//! Writes the `tracing` events of knarr's crates to standard error, in the format of `knarr.kits.log_format`:
//!
//! ```text
//! 2026-11-23T20:24:18.042Z INFO knarr.core.raft leader elected member=1 leader=2 node=b term=3
//! ```
//!
//! Writing a line waits for no lock, so it is safe on any thread and after a fork. There is one exception: the first
//! non-ASCII symbol triggers the one-time compilation of a regular expression.

use std::fmt::Debug;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::UNIX_EPOCH;

use knarr_base::WallTime;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber, span};

const LEVELS: [(Level, &str); 4] =
    [(Level::ERROR, "ERROR"), (Level::WARN, "WARNING"), (Level::INFO, "INFO"), (Level::DEBUG, "DEBUG")];
/// How long to wait for room in a full pipe. This is far below an election timeout, because the Raft thread logs too.
const FULL_PIPE_TIMEOUT_MS: i32 = 50;

/// The position in [`LEVELS`] of the most verbose level that is written.
static VERBOSITY: AtomicUsize = AtomicUsize::new(1);

/// Starts logging warnings and errors. Later calls do nothing.
pub fn init() {
    // Do not log if standard error is closed, because a data file may later reuse its descriptor.
    if poll_writable(libc::STDERR_FILENO, 0) & libc::POLLNVAL == 0 {
        let _ = tracing::subscriber::set_global_default(Logger { fd: libc::STDERR_FILENO, dropped: 0.into() });
    }
}

/// Sets the level to `debug`, `info`, `warning` or `error`. Returns false for any other name.
#[must_use]
pub fn set_level(name: &str) -> bool {
    let position = LEVELS.iter().position(|(_, known)| known.eq_ignore_ascii_case(name));
    position.inspect(|position| VERBOSITY.store(*position, Relaxed)).is_some()
}

struct Logger {
    fd: RawFd,
    /// The number of lines that were lost since the last written one.
    dropped: AtomicUsize,
}

fn is_own_event(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && metadata.target().starts_with("knarr_")
}

impl Subscriber for Logger {
    /// Enables only knarr's own events. Call sites cache the result, so dependencies never reach the logger.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_own_event(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= LEVELS[VERBOSITY.load(Relaxed)].0 && is_own_event(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let dropped = self.dropped.swap(0, Relaxed);
        if dropped > 0 {
            line.fields += &format!(" dropped_lines={dropped}");
        }
        let timeout_ms = if dropped == 0 { FULL_PIPE_TIMEOUT_MS } else { 0 };
        if !write_all(self.fd, line.format(event.metadata()).as_bytes(), timeout_ms) {
            self.dropped.fetch_add(dropped + 1, Relaxed);
        }
    }

    // Spans are never enabled.
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.message += value,
            name => self.fields += &format!(" {name}={}", quote_field_value(value)),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.record_str(field, if value { "True" } else { "False" });
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

impl Line {
    fn format(self, metadata: &Metadata<'_>) -> String {
        let time = WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as i64).rfc3339_micros();
        let level = LEVELS.iter().find(|(level, _)| level == metadata.level()).map_or("DEBUG", |(_, name)| name);
        let logger = match metadata.target().split(':').next().unwrap_or_default() {
            "knarr_core" => "knarr.core".to_owned(),
            name => name.replacen('_', ".core.", 1),
        };
        format!("{time:.23}Z {level} {logger} {}\n", escape_unprintable(&(self.message + &self.fields)))
    }
}

/// Quotes a value as a JSON string if it is empty or contains separators.
fn quote_field_value(value: &str) -> String {
    if !value.is_empty() && !value.contains(|c: char| c.is_whitespace() || matches!(c, '"' | '=' | '\x1c'..='\x1f')) {
        return value.to_owned();
    }
    let escape = |c: char| match c {
        '"' | '\\' | '\n' | '\r' | '\t' => c.escape_default().to_string(),
        '\x08' => "\\b".to_owned(),
        '\x0c' => "\\f".to_owned(),
        ..' ' => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    };
    format!("\"{}\"", value.chars().map(escape).collect::<String>())
}

/// Escapes the characters that Python's `str.isprintable` rejects, so that user input cannot forge a log line.
fn escape_unprintable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            ' '..='~' => out.push(c),
            '\n' | '\r' | '\t' => out.extend(c.escape_default()),
            _ if knarr_value::is_printable(c) => out.push(c),
            ..='\u{ff}' => out += &format!("\\x{:02x}", u32::from(c)),
            '\u{100}'..='\u{ffff}' => out += &format!("\\u{:04x}", u32::from(c)),
            _ => out += &format!("\\U{:08x}", u32::from(c)),
        }
    }
    out
}

/// Waits until `fd` is writable, and returns its events.
#[allow(unsafe_code)]
fn poll_writable(fd: RawFd, timeout_ms: i32) -> i16 {
    let mut request = libc::pollfd { fd, events: libc::POLLOUT, revents: 0 };
    // SAFETY: the pointer refers to one valid pollfd.
    unsafe { libc::poll(&raw mut request, 1, timeout_ms) };
    request.revents
}

/// Writes in pieces that a writable pipe accepts without blocking. Returns false if `fd` is closed or full.
#[allow(unsafe_code)]
fn write_all(fd: RawFd, bytes: &[u8], timeout_ms: i32) -> bool {
    bytes.chunks(libc::PIPE_BUF).all(|piece| {
        // SAFETY: the pointer and the length describe a live slice.
        let write = || unsafe { libc::write(fd, piece.as_ptr().cast(), piece.len()) };
        poll_writable(fd, timeout_ms) == libc::POLLOUT && write() == piece.len().cast_signed()
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Read, pipe, read_to_string};
    use std::os::fd::AsRawFd;

    use tracing::{debug, error, info, warn};

    use super::*;

    fn log_to(file: &impl AsRawFd, log: impl FnOnce()) {
        tracing::subscriber::with_default(Logger { fd: file.as_raw_fd(), dropped: 0.into() }, log);
    }

    /// Returns the logged lines without their timestamps, and checks the format of each timestamp.
    fn capture(log: impl FnOnce()) -> Vec<String> {
        let (reader, writer) = pipe().unwrap();
        log_to(&writer, log);
        drop(writer);
        let strip_time = |line: &str| {
            let (time, rest) = line.split_once(' ').unwrap();
            assert_eq!(time.replace(char::is_numeric, "0"), "0000-00-00T00:00:00.000Z");
            rest.to_owned()
        };
        read_to_string(reader).unwrap().lines().map(strip_time).collect()
    }

    #[test]
    fn a_line_has_time_level_logger_message_and_fields() {
        let lines = capture(|| error!(term = 3, voter = true, error = %"disk full", "cannot\nwrite"));
        assert_eq!(lines, [r#"ERROR knarr.core.io cannot\nwrite term=3 voter=True error="disk full""#]);
    }

    #[test]
    fn values_are_quoted_and_escaped_as_in_python() {
        for (value, expected) in [
            ("", r#""""#),
            ("a=b", r#""a=b""#),
            ("a\\b'e\u{301}", "a\\b'e\u{301}"),
            ("\"\\\n\x08\x1b\x7f", r#""\"\\\n\b\u001b\x7f""#),
            ("\0\x1b\u{ad}\u{202e}\u{e0001}", r"\x00\x1b\xad\u202e\U000e0001"),
            ("\u{2028}", r#""\u2028""#),
        ] {
            assert_eq!(escape_unprintable(&quote_field_value(value)), expected);
        }
    }

    #[test]
    fn the_level_starts_at_warning_and_changes_while_running() {
        let log = || {
            debug!("a");
            info!("b");
            warn!("c");
        };
        let lines = capture(|| {
            log();
            for (level, is_known) in [("debug", true), ("error", true), ("loud", false), ("info", true)] {
                assert_eq!(set_level(level), is_known);
                log();
            }
        });
        assert_eq!(lines[0], "WARNING knarr.core.io c");
        assert_eq!(lines.iter().filter_map(|line| line.chars().last()).collect::<String>(), "cabcbc");
    }

    #[test]
    fn events_of_dependencies_are_not_evaluated() {
        let mut evaluated = false;
        let lines = capture(|| error!(target: "h2::proto", before = std::mem::replace(&mut evaluated, true), "reset"));
        assert!(lines.is_empty() && !evaluated);
    }

    #[test]
    fn a_full_pipe_drops_lines_and_the_next_line_counts_them() {
        let (mut reader, writer) = pipe().unwrap();
        let pages = (0..4096).take_while(|_| write_all(writer.as_raw_fd(), &[0; libc::PIPE_BUF], 0)).count();
        log_to(&writer, || {
            (0..3).for_each(|_| error!("lost"));
            reader.read_exact(&mut vec![0; pages * libc::PIPE_BUF]).unwrap();
            error!("kept");
        });
        drop(writer);
        assert_eq!(&read_to_string(reader).unwrap()[25..], "ERROR knarr.core.io kept dropped_lines=3\n");
    }

    #[test]
    fn a_closed_pipe_or_a_full_disk_fails_the_write_without_a_panic() {
        let closed = pipe().unwrap().1;
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        assert!(!write_all(closed.as_raw_fd(), b"line", 0));
        assert!(!write_all(full.as_raw_fd(), b"line", 0));
    }
}
