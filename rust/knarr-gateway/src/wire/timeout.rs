//! The query parameter `timeout`: how long the client wants to wait, in Go's format for durations (`1h2m3.5s`,
//! `300ms`).

use std::time::Duration;

use knarr_machinery::Status;
use knarr_value::duration;

use crate::query::Query;

/// The timeout in a query; None if there is none. A negative one becomes zero. Errors: 400 for an invalid duration.
pub fn parse_timeout(query: &Query<'_>) -> Result<Option<Duration>, Status> {
    let Some(text) = query.get("timeout").filter(|text| !text.is_empty()) else { return Ok(None) };
    match duration::parse(text) {
        Ok(nanoseconds) => Ok(Some(Duration::from_nanos(nanoseconds.try_into().unwrap_or(0)))),
        Err(words) => Err(Status::bad_request(format!("invalid timeout specified in the request URL - {words}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_a_duration_in_the_query() {
        assert_eq!(parse_timeout(&Query::parse("a=b&timeout=")), Ok(None));
        assert_eq!(parse_timeout(&Query::parse("timeout=1s")), Ok(Some(Duration::from_secs(1))));
        assert_eq!(parse_timeout(&Query::parse("timeout=-1s")), Ok(Some(Duration::ZERO)));
        let refused = parse_timeout(&Query::parse("timeout=x")).expect_err("no duration");
        let words = "invalid timeout specified in the request URL - time: invalid duration \"x\"";
        assert_eq!((refused.code, refused.message.as_str()), (400, words));
    }
}
