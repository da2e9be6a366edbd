//! `_core.CronSchedule`: the schedule of a CronJob. The controller handles clocks and time zones.

use knarr_kinds::cron::{Fields, Schedule};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

#[pyclass(frozen, module = "knarr._core")]
struct CronSchedule {
    every: u64,
    fields: Fields,
}

#[pymethods]
impl CronSchedule {
    #[new]
    fn new(text: &str) -> PyResult<Self> {
        let none = Fields { minutes: 0, hours: 0, days: 0, months: 0, weekdays: 0, both_days: true };
        match Schedule::parse(text).map_err(PyValueError::new_err)? {
            Schedule::At(fields) => Ok(Self { every: 0, fields }),
            Schedule::Every(every) => Ok(Self { every, fields: none }),
        }
    }

    #[getter]
    fn every(&self) -> u64 {
        self.every
    }

    #[getter]
    fn minutes(&self) -> u64 {
        self.fields.minutes
    }

    #[getter]
    fn hours(&self) -> u64 {
        self.fields.hours
    }

    #[getter]
    fn days(&self) -> u64 {
        self.fields.days
    }

    #[getter]
    fn months(&self) -> u64 {
        self.fields.months
    }

    #[getter]
    fn weekdays(&self) -> u64 {
        self.fields.weekdays
    }

    #[getter]
    fn both_days(&self) -> bool {
        self.fields.both_days
    }
}

pub fn register(m: &Bound<'_, PyModule>) -> PyResult<()> {
    m.add_class::<CronSchedule>()
}
