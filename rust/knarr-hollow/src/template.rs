//! Texts in which `$N` is replaced by a number.

/// A JSON text or a path, split at each placeholder `$N`.
#[derive(Clone, Debug)]
pub struct Template(Box<[Box<str>]>);

impl Template {
    pub fn new(text: &str) -> Self {
        let (mut parts, mut start) = (Vec::new(), 0);
        for (at, mark) in text.match_indices("$N") {
            if !continues_variable(&text[at + mark.len()..]) {
                parts.push(text[start..at].into());
                start = at + mark.len();
            }
        }
        parts.push(text[start..].into());
        Self(parts.into())
    }

    /// Returns this template with `text` in front of it.
    pub fn with_prefix(&self, text: &str) -> Self {
        let mut parts = self.0.to_vec();
        parts[0] = format!("{text}{}", parts[0]).into();
        Self(parts.into())
    }

    pub fn fill(&self, number: u32) -> String {
        self.0.join(number.to_string().as_str())
    }
}

/// Whether `$N` followed by `rest` is a variable such as `$NODE_NAME`. In `$NMi` and `$N_a`, `$N` is the placeholder.
fn continues_variable(rest: &str) -> bool {
    let word = rest.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').next().unwrap_or_default();
    word.contains(|letter: char| letter.is_ascii_uppercase())
        && !word.contains(|letter: char| letter.is_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mark_becomes_the_number() {
        assert_eq!(Template::new("/pods/$N?a=$N").fill(7), "/pods/7?a=7");
        assert_eq!(Template::new("{}").fill(7), "{}");
        assert_eq!(Template::new("$N").with_prefix("a").fill(7), "a7");
    }

    #[test]
    fn names_of_variables_stay() {
        assert_eq!(Template::new("$NODE_NAME $NS $N $NMi $N_a $N0").fill(7), "$NODE_NAME $NS 7 7Mi 7_a 70");
    }
}
