//! A field path, as a linked list on the stack. Descending costs nothing; the text is created only when an error is
//! reported.

/// The path length at which names are truncated. Otherwise every error below a long map key would repeat the whole key.
const TEXT_BYTES_MAX: usize = 1_024;

fn push_name(out: &mut String, name: &str) {
    let end = name.floor_char_boundary(TEXT_BYTES_MAX.saturating_sub(out.len()));
    out.push_str(&name[..end]);
    if end < name.len() {
        out.push_str("...");
    }
}

/// A field path: a link to the parent path and one more step.
#[derive(Clone, Copy, Debug)]
pub struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    step: Step<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Step<'a> {
    Root,
    Field(&'a str),
    Index(usize),
    Key(&'a str),
}

impl Path<'_> {
    pub const ROOT: Path<'static> = Path { parent: None, step: Step::Root };

    pub fn field<'b>(&'b self, name: &'b str) -> Path<'b> {
        Path { parent: Some(self), step: Step::Field(name) }
    }

    pub fn index(&self, index: usize) -> Path<'_> {
        Path { parent: Some(self), step: Step::Index(index) }
    }

    pub fn key<'b>(&'b self, key: &'b str) -> Path<'b> {
        Path { parent: Some(self), step: Step::Key(key) }
    }

    /// Formats the path as Kubernetes does: `spec.containers[0].name`, `data[key]`. The root is `<nil>`.
    pub fn text(&self) -> String {
        let mut out = String::new();
        self.write(&mut out);
        if out.is_empty() { "<nil>".into() } else { out }
    }

    /// Formats the path of a child field.
    pub fn child(&self, name: &str) -> String {
        self.field(name).text()
    }

    /// Formats the path of a child field if a name is given, or else this path.
    pub fn child_or_self(&self, name: Option<&str>) -> String {
        name.map_or_else(|| self.text(), |name| self.child(name))
    }

    /// The last field name in the path, ignoring list indexes and map keys after it. Empty for the root.
    pub fn last_field_name(&self) -> &str {
        match (self.step, self.parent) {
            (Step::Field(name), _) => name,
            (_, Some(parent)) => parent.last_field_name(),
            (_, None) => "",
        }
    }

    fn write(&self, out: &mut String) {
        if let Some(parent) = self.parent {
            parent.write(out);
        }
        match self.step {
            Step::Root => {}
            Step::Field(name) => {
                if !out.is_empty() {
                    out.push('.');
                }
                push_name(out, name);
            }
            Step::Index(index) => {
                out.push('[');
                out.push_str(&index.to_string());
                out.push(']');
            }
            Step::Key(key) => {
                out.push('[');
                push_name(out, key);
                out.push(']');
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_as_in_kubernetes() {
        let (spec, root) = (Path::ROOT.field("spec"), Path::ROOT);
        let containers = spec.field("containers");
        let first = containers.index(0);
        assert_eq!(first.child("name"), "spec.containers[0].name");
        assert_eq!(root.field("data").key("a.b").text(), "data[a.b]");
        assert_eq!(root.text(), "<nil>");
        assert_eq!(
            [first.field("ports").index(1).last_field_name(), first.last_field_name(), root.last_field_name()],
            ["ports", "containers", ""]
        );
    }
}
