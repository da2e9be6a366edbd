//! `_core.CronSchedule`: the schedule of a CronJob. The controller handles clocks and time zones.

use knarr_kinds::cron::{CronFields, Schedule};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

#[pyclass(frozen, get_all, module = "knarr._core")]
#[derive(Default)]
pub(crate) struct CronSchedule {
    every: u64,
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    both_days: bool,
}

#[pymethods]
impl CronSchedule {
    #[new]
    fn new(text: &str) -> PyResult<Self> {
        Ok(match Schedule::parse(text).map_err(PyValueError::new_err)? {
            Schedule::At(CronFields { minutes, hours, days, months, weekdays, both_days }) => {
                Self { every: 0, minutes, hours, days, months, weekdays, both_days }
            }
            Schedule::Every(every) => Self { every, both_days: true, ..Self::default() },
        })
    }
}
