//! Finds the expressions that older masters cannot compile. These expressions must not be stored during an upgrade,
//! because an older master would deny the matching requests, or skip the policy.

use knarr_schema::path::Path;
use knarr_value::Value;

const EXPRESSION_FIELDS: [&str; 4] = ["rule", "expression", "messageExpression", "valueExpression"];
const EXPRESSION_LISTS: [&str; 5] =
    ["x-kubernetes-validations", "validations", "variables", "matchConditions", "auditAnnotations"];

/// Returns the path of the first expression that older masters cannot compile, in a CRD, a policy or a webhook
/// configuration.
pub fn find_use(value: &Value, path: &Path<'_>) -> Option<String> {
    let mut items = value.items().iter().enumerate();
    items.find_map(|(index, item)| find_use(item, &path.index(index))).or_else(|| {
        value.entries().find_map(|(name, inner)| match inner {
            Value::List(entries) if EXPRESSION_LISTS.contains(&name.as_str()) => {
                find_in_list(entries, &path.field(name))
            }
            _ => find_use(inner, &path.field(name)),
        })
    })
}

fn find_in_list(entries: &[Value], path: &Path<'_>) -> Option<String> {
    entries.iter().enumerate().find_map(|(index, entry)| {
        let field = EXPRESSION_FIELDS.into_iter().find(|field| knarr_cel::uses_extensions(entry.str_at(&[*field])))?;
        Some(path.index(index).child(field))
    })
}

#[cfg(test)]
mod tests {
    use knarr_value::value;

    use super::*;

    #[test]
    fn only_calls_and_quoted_fields_in_expressions_count() {
        let find = |source: &str| {
            let webhook = value!({"expression": "a.sort()", "matchConditions": [{"expression": source}]});
            find_use(&value!({"webhooks": [webhook]}), &Path::ROOT)
        };
        for source in ["a.sort()", "a.sortBy(x, x)", "lists.range(1)", "a.all(x, x.slice(0, 1) == [])", "a.`b-c`"] {
            assert_eq!(find(source).as_deref(), Some("webhooks[0].matchConditions[0].expression"), "{source}");
        }
        assert_eq!(find("a.sort == '`b`.distinct()' && a.isSorted()"), None);
    }
}
