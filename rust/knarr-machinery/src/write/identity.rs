//! The values that the server chooses for a new object, such as its uid. They stay the same when the create is retried.

use knarr_base::WallTime;

use crate::machinery::Machinery;
use crate::write::meta;

pub(crate) struct NewIdentity {
    pub uid: String,
    pub created: WallTime,
    /// The random suffix for names that admission generates.
    pub suffix: String,
    name: Option<String>,
}

impl NewIdentity {
    pub fn draw(machinery: &Machinery) -> Self {
        Self {
            uid: meta::uuid(machinery),
            created: machinery.clock.wall(),
            suffix: meta::generated_name(machinery, ""),
            name: None,
        }
    }

    /// Returns the random name for a `generateName`. Every call returns the same name, until [`Self::forget_name`].
    pub fn generated_name(&mut self, machinery: &Machinery, prefix: &str) -> &str {
        self.name.get_or_insert_with(|| meta::generated_name(machinery, prefix))
    }

    pub fn is_generated(&self, name: &str) -> bool {
        self.name.as_deref() == Some(name)
    }

    /// Forgets the generated name. Call this if another object already has that name.
    pub fn forget_name(&mut self) {
        self.name = None;
    }
}
