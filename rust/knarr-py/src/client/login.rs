//! Reads the argument `login` of `_core.Transport`.

use knarr_client::{ExecPlugin, Login};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::PyDict;

pub fn parse_login(given: Option<&Bound<'_, PyDict>>) -> PyResult<Login> {
    let Some(given) = given else { return Ok(Login::None) };
    let text = |name: &str| -> PyResult<String> {
        given.get_item(name)?.map_or_else(|| Ok(String::new()), |value| value.extract())
    };
    for (name, make) in [("token", Login::Token as fn(String) -> Login), ("file", Login::File), ("basic", Login::Basic)]
    {
        let value = text(name)?;
        if !value.is_empty() {
            return Ok(make(value));
        }
    }
    let certificate = text("certificate")?;
    if !certificate.is_empty() {
        return Ok(Login::Certificate { certificate, key: text("key")? });
    }
    let command = text("command")?;
    if command.is_empty() {
        return Ok(Login::None);
    }
    let list = |name: &str| given.get_item(name)?.ok_or_else(|| PyTypeError::new_err(format!("exec needs {name}")));
    Ok(Login::Exec(ExecPlugin {
        command,
        arguments: list("arguments")?.extract()?,
        environment: list("environment")?.extract()?,
        info: text("info")?,
        install_hint: text("install_hint")?,
        interactive: given.get_item("interactive")?.map_or(Ok(false), |value| value.extract())?,
    }))
}
