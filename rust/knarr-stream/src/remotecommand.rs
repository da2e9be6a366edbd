//! Builds the Status that reports how an exec ended. Protocol v4 and later send this Status on the error channel.
//!
//! Exit code 0 is `{"metadata":{},"status":"Success"}`. Another exit code is a Failure with reason `NonZeroExitCode`
//! and one cause with reason `ExitCode`, which contains the code as text. Anything else is an InternalError. Source:
//! apimachinery `pkg/util/remotecommand/constants.go` and kubelet's `remotecommand/exec.go`.

/// The streams that a client can request in its query (`stdin=true&stdout=1&tty=...`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestedStreams {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

impl RequestedStreams {
    /// Returns the `streamtype` header and the channel number of each SPDY stream, in the order that servers expect.
    pub fn types(self) -> Vec<(&'static str, u8)> {
        use crate::channel::{ERROR, RESIZE, STDERR, STDIN, STDOUT};
        let streams = [
            ("error", ERROR, true),
            ("stdin", STDIN, self.stdin),
            ("stdout", STDOUT, self.stdout),
            // With a terminal there is only one output, so a kubelet does not wait for a stderr stream.
            ("stderr", STDERR, self.stderr && !self.tty),
            ("resize", RESIZE, self.tty),
        ];
        streams.into_iter().filter_map(|(name, channel, is_used)| is_used.then_some((name, channel))).collect()
    }
}

/// The Status that reports a command's exit code.
pub fn exit_status(code: i32) -> String {
    if code == 0 {
        return r#"{"metadata":{},"status":"Success"}"#.to_owned();
    }
    format!(
        r#"{{"metadata":{{}},"status":"Failure","message":"command terminated with non-zero exit code: exit status {code}","reason":"NonZeroExitCode","details":{{"causes":[{{"reason":"ExitCode","message":"{code}"}}]}}}}"#
    )
}

/// Builds the JSON Status for an exec that failed without an exit code.
pub fn failure_status(message: &str) -> String {
    format!(
        r#"{{"metadata":{{}},"status":"Failure","message":{text},"reason":"InternalError","details":{{"causes":[{{"message":{text}}}]}},"code":500}}"#,
        text = quote(message)
    )
}

/// Quotes text as a JSON string (RFC 8259).
fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => out.extend(character.escape_default()),
            other if u32::from(other) < 0x20 => out.push_str(&format!("\\u{:04x}", u32::from(other))),
            other => out.push(other),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_has_no_stderr_and_gets_resize() {
        let names = |streams: RequestedStreams| streams.types().into_iter().map(|(name, _)| name).collect::<Vec<_>>();
        let all = RequestedStreams { stdin: true, stdout: true, stderr: true, tty: false };
        assert_eq!(names(all), ["error", "stdin", "stdout", "stderr"]);
        assert_eq!(names(RequestedStreams { tty: true, ..all }), ["error", "stdin", "stdout", "resize"]);
    }

    #[test]
    fn an_exit_code_is_a_cause() {
        assert!(exit_status(7).contains(r#"{"reason":"ExitCode","message":"7"}"#));
        assert_eq!(exit_status(0), r#"{"metadata":{},"status":"Success"}"#);
    }

    #[test]
    fn a_message_is_quoted() {
        assert!(failure_status("a \"b\"\n\u{1}").contains(r#""message":"a \"b\"\n\u0001""#));
    }
}
