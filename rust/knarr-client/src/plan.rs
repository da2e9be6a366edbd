//! Sends all requests of a controller's plan, without returning to the caller in between.
//!
//! ```text
//!   group 0   create pod                          a group's requests are sent concurrently;
//!   group 1   create pod, create pod              a failure ends the plan after its group
//!   group 2   create pod, create pod, ...
//! ```
//!
//! Only the name, uid and revision are read from each response, because the next plan needs them.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use knarr_view::scan::{Cursor, unquote_json};

use crate::{ApiRequest, ApiResponse, Client, Error};

/// Maximum number of concurrent requests within a group.
const CONCURRENT_MAX: usize = 50;

/// One request of a plan.
#[derive(Clone, Debug)]
pub struct Step {
    pub call: ApiRequest,
    pub group: u32,
    /// 404 counts as success.
    pub missing_ok: bool,
    /// 409 with reason AlreadyExists counts as success.
    pub exists_ok: bool,
    /// If set, the step only checks that the object with this uid is gone, and reports a conflict otherwise.
    pub absent: Option<Box<str>>,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepResult {
    /// The object was written. The revision is 0 if the response has none, as for a Status or a Binding.
    Written {
        name: Box<str>,
        uid: Box<str>,
        revision: u64,
    },
    /// Nothing was written: either no write was needed, or an earlier failure ended the plan.
    Nothing,
    Refused(ApiResponse),
    Failed(Error),
}

impl Client {
    /// Sends a plan. Returns the results of its steps, in order.
    pub async fn execute(&self, steps: &[Step]) -> Vec<StepResult> {
        let mut done = vec![StepResult::Nothing; steps.len()];
        let mut order: Vec<usize> = (0..steps.len()).collect();
        order.sort_by_key(|&at| steps[at].group);
        for group in order.chunk_by(|&a, &b| steps[a].group == steps[b].group) {
            let (mut waiting, mut sent, mut failed) = (group.iter(), FuturesUnordered::new(), false);
            loop {
                for &at in waiting.by_ref().take(CONCURRENT_MAX - sent.len()) {
                    sent.push(async move { (at, self.execute_step(&steps[at]).await) });
                }
                let Some((at, outcome)) = sent.next().await else { break };
                failed |= matches!(outcome, StepResult::Refused(_) | StepResult::Failed(_));
                done[at] = outcome;
            }
            if failed {
                break;
            }
        }
        done
    }

    async fn execute_step(&self, step: &Step) -> StepResult {
        match self.request(&step.call).await {
            Err(error) => StepResult::Failed(error),
            Ok(answer) if answer.code >= 400 && is_tolerated(step, &answer) => StepResult::Nothing,
            Ok(answer) if answer.code >= 400 => StepResult::Refused(answer),
            Ok(answer) => {
                let written = parse_write_response(&answer.body);
                match (&step.absent, &written) {
                    (Some(wanted), StepResult::Written { uid, .. }) if uid == wanted => {
                        StepResult::Refused(still_exists_conflict(step))
                    }
                    (Some(_), _) => StepResult::Nothing,
                    (None, _) => written,
                }
            }
        }
    }
}

/// Whether an error counts as success.
fn is_tolerated(step: &Step, answer: &ApiResponse) -> bool {
    if answer.code == 404 && step.missing_ok {
        return true;
    }
    let status: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let causes = status["details"]["causes"].as_array();
    // NamespaceTerminating is not a failure, because the object would be deleted with its namespace anyway.
    let ending = causes.is_some_and(|causes| causes.iter().any(|cause| cause["reason"] == "NamespaceTerminating"));
    ending || (step.exists_ok && status["reason"] == "AlreadyExists")
}

fn still_exists_conflict(step: &Step) -> ApiResponse {
    let message = format!("{} is still there", step.call.path);
    let status = serde_json::json!({"kind": "Status", "code": 409, "reason": "Conflict", "message": message});
    ApiResponse { code: 409, retry_after: None, body: Bytes::from(status.to_string()) }
}

/// Parses an object's metadata and skips the rest.
fn parse_write_response(body: &[u8]) -> StepResult {
    let (mut name, mut uid, mut revision) = (Box::from(""), Box::from(""), 0);
    let outcome = Cursor::new(body).for_each_member(|key, at| {
        if key != b"metadata" || at.peek() != b'{' {
            return at.skip().map(drop);
        }
        at.for_each_member(|key, at| {
            let value = &body[at.skip()?];
            match key {
                b"name" => name = unquote_json(value).into(),
                b"uid" => uid = unquote_json(value).into(),
                b"resourceVersion" => revision = unquote_json(value).parse().unwrap_or(0),
                _ => {}
            }
            Ok(())
        })
    });
    match outcome {
        Ok(()) => StepResult::Written { name, uid, revision },
        Err(error) => StepResult::Failed(Error::Broken(format!("the server's response: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_metadata_of_an_answer_is_read() {
        let body = br#"{"kind":"Pod","metadata":{"name":"a","labels":{"uid":"x"},"uid":"u","resourceVersion":"7"},"spec":{"name":"no"}}"#;
        assert_eq!(parse_write_response(body), StepResult::Written { name: "a".into(), uid: "u".into(), revision: 7 });
        let status = br#"{"kind":"Status","metadata":{},"status":"Success"}"#;
        assert_eq!(parse_write_response(status), StepResult::Written { name: "".into(), uid: "".into(), revision: 0 });
        assert!(matches!(parse_write_response(b"<html>"), StepResult::Failed(_)));
    }
}
