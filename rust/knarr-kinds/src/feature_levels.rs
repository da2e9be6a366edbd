//! Fields and values that are gated until an upgrade is finished, because older masters drop, reject or do not know
//! them. A gated field is rejected if a user wrote it, and dropped if a component or a default set it.

use knarr_schema::Natives;
use knarr_schema::gates::GatedField;

pub const NATIVES: Natives = Natives { gates: FIELDS, ..Natives::NONE };

/// What the last release does not know, each as a [`GatedField::below_level`].
const FIELDS: &[GatedField] = &[];
