//! patch: applies one of the four patch types to the stored object.

use crate::encode::answer;
use crate::machinery::Machinery;
use crate::request::{Request, Response};
use crate::status::Status;
use crate::verbs::update::{self, UpdateSource};
use crate::write::patch::parse;

pub(crate) async fn patch(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    let (patch, options) = parse(machinery, request)?;
    let mut warnings = Vec::new();
    let written = update::write(machinery, request, &UpdateSource::Patch(patch), options, &mut warnings).await?;
    answer::write_response(machinery, request, written, warnings).await
}
