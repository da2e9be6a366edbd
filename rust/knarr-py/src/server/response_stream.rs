//! `ResponseStream`: the body of a cold route's response, which Python writes after the handler has returned.

use bytes::Bytes;
use knarr_gateway::stream::{StreamReader, StreamWriter, stream_pair};
use parking_lot::Mutex;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

/// A streamed body. A handler returns it for one response, and may write to it from any thread.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct ResponseStream {
    writer: Mutex<Option<StreamWriter>>,
    reader: Mutex<Option<StreamReader>>,
}

impl ResponseStream {
    pub(crate) fn take_reader(&self) -> PyResult<StreamReader> {
        self.reader.lock().take().ok_or_else(|| PyRuntimeError::new_err("the stream is the body of another response"))
    }
}

#[pymethods]
impl ResponseStream {
    #[new]
    fn new() -> Self {
        let (writer, reader) = stream_pair();
        Self { writer: Mutex::new(Some(writer)), reader: Mutex::new(Some(reader)) }
    }

    /// Write a piece without blocking. Returns True on success, False if the stream is closed, and None if the client
    /// reads too slowly.
    fn try_write(&self, data: &[u8]) -> Option<bool> {
        self.writer.lock().as_ref().map_or(Some(false), |writer| writer.try_write(Bytes::copy_from_slice(data)))
    }

    /// End the response.
    fn end(&self) {
        self.writer.lock().take();
    }

    /// Whether the response has ended, or its client is gone.
    #[getter]
    fn closed(&self) -> bool {
        self.writer.lock().as_ref().is_none_or(StreamWriter::is_closed)
    }
}
