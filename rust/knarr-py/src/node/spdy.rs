//! `_core.SpdySession`: the server's side of a SPDY connection, for streams that the agent serves itself.

use std::collections::HashMap;

use knarr_stream::spdy::{Event, Headers, Role, Session};
use parking_lot::Mutex;
use pyo3::prelude::*;

use crate::errors::value_error;

/// A client's event: (kind, stream, headers, data). The kind is "open", "data", "fin" or "reset".
type EventFields = (&'static str, u32, HashMap<String, String>, Vec<u8>);

#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct SpdySession(Mutex<Session>);

#[pymethods]
impl SpdySession {
    #[new]
    fn new() -> Self {
        Self(Mutex::new(Session::new(Role::Server)))
    }

    fn receive(&self, data: &[u8]) -> PyResult<Vec<EventFields>> {
        let events = self.0.lock().receive(data).map_err(value_error)?;
        Ok(events.into_iter().filter_map(to_event_fields).collect())
    }

    fn output(&self) -> Vec<u8> {
        self.0.lock().take_output().to_vec()
    }

    fn accept(&self, stream: u32) {
        self.0.lock().reply(stream, &Headers::default());
    }

    fn data(&self, stream: u32, data: &[u8]) -> bool {
        self.0.lock().send_data(stream, data)
    }

    fn finish(&self, stream: u32) {
        self.0.lock().finish(stream);
    }
}

/// Converts an event for Python. Returns None for events that the agent ignores, such as pongs and additional headers.
fn to_event_fields(event: Event) -> Option<EventFields> {
    let none = HashMap::new;
    Some(match event {
        Event::Open { stream, headers } => ("open", stream, headers.0.into_iter().collect(), Vec::new()),
        Event::Data { stream, data } => ("data", stream, none(), data.to_vec()),
        Event::Fin { stream } => ("fin", stream, none(), Vec::new()),
        Event::Reset { stream, .. } => ("reset", stream, none(), Vec::new()),
        Event::Reply { .. } | Event::Headers { .. } | Event::Pong { .. } | Event::GoAway { .. } => return None,
    })
}
