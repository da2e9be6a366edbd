//! `_core.Page`: one page of a list, which stays JSON text until its objects are taken.
//!
//! The text is several times smaller than the Python objects. If a reader drops each object before taking the next, the
//! same memory is reused, and Python's garbage collector is never triggered.

use bytes::Bytes;
use knarr_value::{Value, json};
use knarr_view::Error;
use knarr_view::scan::Cursor;
use pyo3::prelude::*;
use pyo3::types::PyType;

use crate::values::decoder::{Decoder, syntax_error};

/// A list's text, and where its objects begin.
pub struct PageText {
    body: Bytes,
    metadata: Value,
    /// The offset of the next object; None after the last one.
    next: Option<usize>,
}

impl PageText {
    /// Finds the metadata and the first object. The objects are scanned only if they come before the metadata.
    pub fn parse(body: Bytes) -> Result<Self, Error> {
        let mut metadata = None;
        let mut items = None;
        let scanned = Cursor::new(&body).for_each_member(|key, at| {
            if key == b"items" && at.peek() == b'[' {
                items = Some(at.offset() + 1);
                if metadata.is_some() {
                    return Err(Error::Json { offset: 0, why: "the rest is read later" });
                }
            }
            let range = at.skip()?;
            if key == b"metadata" {
                let invalid = Error::Json { offset: range.start, why: "the metadata is invalid" };
                metadata = Some(json::from_slice(&body[range]).map_err(|_| invalid)?);
            }
            Ok(())
        });
        if metadata.is_none() || items.is_none() {
            scanned?;
        }
        let next = items.filter(|&offset| Cursor::new(&body[offset..]).peek() != b']');
        Ok(Self { body, metadata: metadata.unwrap_or_default(), next })
    }
}

#[pyclass(module = "knarr._core")]
pub(crate) struct Page {
    text: PageText,
    decoder: Decoder,
}

impl Page {
    pub fn new(text: PageText, class: Option<Py<PyType>>) -> Self {
        Self { text, decoder: Decoder::for_list(class) }
    }
}

#[pymethods]
impl Page {
    #[getter]
    fn resource_version(&self) -> &str {
        self.text.metadata.str_at(&["resourceVersion"])
    }

    #[getter]
    fn continue_token(&self) -> &str {
        self.text.metadata.str_at(&["continue"])
    }

    fn __iter__(this: PyRef<'_, Self>) -> PyRef<'_, Self> {
        this
    }

    fn __next__<'py>(&mut self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let Some(offset) = self.text.next.take() else {
            // Free the text now, because the reader still holds this page when the next one arrives.
            self.text.body = Bytes::new();
            return Ok(None);
        };
        let text = &self.text.body[offset..];
        let mut at = Cursor::new(text);
        let object = self.decoder.decode(py, text, &mut at)?;
        match at.peek() {
            b',' => self.text.next = Some(offset + at.offset() + 1),
            b']' => {}
            _ => return Err(syntax_error(Error::Json { offset: offset + at.offset(), why: "a list does not end" })),
        }
        Ok(Some(object))
    }
}
