//! Calls a conversion webhook to convert the events of a watch.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::BoxFuture;
use knarr_store::Record;
use knarr_watch::{Change, ConversionResult, Convert, ConvertedEvent, Kind};

use super::{Conversions, with_value};
use crate::encode::frames;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{Accept, Request};
use crate::status::Status;
use crate::verbs::list::Selection;

/// Converts a watch's objects and then applies its selectors, because labels and fields may differ between versions.
#[derive(Clone)]
pub(crate) struct WatchConverter {
    conversions: Arc<Conversions>,
    entry: Arc<KindEntry>,
    selection: Arc<Selection>,
    accept: Accept,
}

impl WatchConverter {
    pub fn new(machinery: &Machinery, request: &Request, selection: Selection) -> Self {
        Self {
            conversions: Arc::clone(&machinery.conversions),
            entry: Arc::clone(&request.kind),
            selection: Arc::new(selection),
            accept: request.accept,
        }
    }

    async fn convert_and_filter(&self, changes: Vec<Change>) -> Result<Vec<Option<ConvertedEvent>>, Status> {
        let all = self.selection.selects_all();
        let needed = changes.iter().flat_map(|change| match change.kind {
            _ if !all => [change.record.as_ref(), change.previous.as_ref()],
            Kind::Deleted => [change.previous.as_ref().or(change.record.as_ref()), None],
            _ => [change.record.as_ref(), None],
        });
        let needed: Vec<Option<&Arc<Record>>> = needed.collect();
        let stored: Vec<Bytes> = needed.iter().flatten().map(|record| record.value.clone()).collect();
        let mut converted = self.conversions.convert_for_request(self.accept, &self.entry, stored).await?.into_iter();
        let mut objects = needed.into_iter().map(|record| Some(with_value(record?, converted.next()?)));
        let shown = changes.iter().map(|change| {
            let (now, before) = (objects.next().flatten(), objects.next().flatten());
            if all {
                return now.map(|object| (change.kind, object));
            }
            let selected = |object: &Arc<Record>| self.selection.matches(&self.entry, &change.key, object);
            match (before.filter(selected), now.filter(selected)) {
                (None, Some(now)) => Some((Kind::Added, now)),
                (Some(_), Some(now)) => Some((Kind::Modified, now)),
                (Some(before), None) => Some((Kind::Deleted, before)),
                (None, None) => None,
            }
        });
        Ok(shown.collect())
    }
}

impl Convert for WatchConverter {
    fn convert(&self, changes: Vec<Change>) -> BoxFuture<ConversionResult> {
        let this = self.clone();
        Box::pin(async move {
            this.convert_and_filter(changes).await.map_err(|status| frames::error_frame(this.accept, &status))
        })
    }
}
