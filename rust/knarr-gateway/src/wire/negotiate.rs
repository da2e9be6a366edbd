//! The header Accept, which selects the encoding and form of a response. Source: apiserver
//! `pkg/endpoints/handlers/negotiation`.

use knarr_machinery::{Accept, Encoding, Form, Status, Verb};

const TYPES: [(&str, Encoding); 3] = [
    ("application/json", Encoding::Json),
    ("application/yaml", Encoding::Yaml),
    ("application/vnd.kubernetes.protobuf", Encoding::Protobuf),
];

/// Lists the supported media types for an error message, each followed by `suffix`.
fn supported_media_types(protobuf: bool, stream: bool, suffix: &str) -> String {
    let offered = TYPES.iter().filter(|(_, encoding)| match encoding {
        Encoding::Json => true,
        Encoding::Yaml => !stream,
        Encoding::Protobuf => protobuf,
    });
    offered.map(|(name, _)| format!("{name}{suffix}")).collect::<Vec<_>>().join(", ")
}

/// Negotiates the response format, by quality and then by order in the header. `protobuf` says whether the kind
/// supports protobuf. Metadata-only responses can use protobuf for any kind. Errors: 406 if nothing is acceptable.
pub fn accept(header: Option<&str>, verb: Verb, protobuf: bool) -> Result<Accept, Status> {
    let stream = verb == Verb::Watch;
    let header = header.unwrap_or_default().trim();
    if header.is_empty() {
        return Ok(Accept::default());
    }
    let mut clauses: Vec<(u16, &str)> = header.split(',').map(|clause| (quality(clause), clause.trim())).collect();
    clauses.sort_by_key(|(quality, _)| std::cmp::Reverse(*quality));
    for (_, clause) in clauses {
        if let Some(found) = parse_clause(clause, stream, protobuf) {
            return Ok(found);
        }
    }
    let media = |clause: &str| clause.split(';').next().unwrap_or_default().trim().to_owned();
    let known =
        |media: String| media == "*/*" || media == "application/*" || TYPES.iter().any(|(name, _)| *name == media);
    if !header.split(',').map(media).any(known) {
        let streams = matches!(verb, Verb::List | Verb::Watch);
        let mut all = supported_media_types(protobuf, false, "");
        if streams {
            all = format!("{all}, {}", supported_media_types(protobuf, true, ";stream=watch"));
        }
        return Err(Status::no_such_representation(&all));
    }
    Err(Status::not_acceptable(&supported_media_types(protobuf, stream, "")))
}

/// Returns the `q` parameter in thousandths. It defaults to 1.0 if absent or invalid.
fn quality(clause: &str) -> u16 {
    let value = clause.split(';').skip(1).find_map(|parameter| parameter.trim().strip_prefix("q="));
    let value = value.and_then(|text| text.parse::<f32>().ok()).unwrap_or(1.0);
    (value.clamp(0.0, 1.0) * 1000.0) as u16
}

fn parse_clause(clause: &str, stream: bool, protobuf: bool) -> Option<Accept> {
    let mut parts = clause.split(';').map(str::trim);
    let media = parts.next()?;
    let (mut kind, mut group, mut version) = ("", "", "");
    for parameter in parts {
        match parameter.split_once('=') {
            Some(("as", value)) => kind = value,
            Some(("g", value)) => group = value,
            Some(("v", value)) => version = value,
            Some(("stream", value)) if !value.is_empty() && (!stream || value != "watch") => return None,
            // `sv`, a version chosen by the server, is not supported.
            Some(("sv", value)) if !value.is_empty() => return None,
            _ => {}
        }
    }
    let fits = |known: &str| media == known || media == "*/*" || (media == "application/*");
    let encodings = TYPES.iter().filter(|(known, encoding)| fits(known) && !(stream && *encoding == Encoding::Yaml));
    encodings.map(|(_, encoding)| *encoding).find_map(|encoding| {
        let version = match version {
            "v1" => "v1",
            "v1beta1" => "v1beta1",
            _ => "",
        };
        let form = match kind {
            "" if group.is_empty() && (protobuf || encoding != Encoding::Protobuf) => Form::Object,
            // Tables are for people, and exist only as text.
            "Table" if encoding != Encoding::Protobuf => Form::Table { version },
            "PartialObjectMetadata" | "PartialObjectMetadataList" => Form::PartialObjectMetadata { version },
            _ => return None,
        };
        (form == Form::Object || (group == "meta.k8s.io" && !version.is_empty())).then_some(Accept { encoding, form })
    })
}

/// Returns the index of the offer that the Accept header prefers, or None if it accepts none.
pub fn choose_media_type<'a>(header: Option<&str>, offers: impl Iterator<Item = &'a str> + Clone) -> Option<usize> {
    let header = header.unwrap_or_default().trim();
    if header.is_empty() {
        return offers.clone().next().map(|_| 0);
    }
    let mut clauses: Vec<(u16, String)> =
        header.split(',').map(|clause| (quality(clause), normalize_media_type(clause))).collect();
    clauses.sort_by_key(|(quality, _)| std::cmp::Reverse(*quality));
    clauses.iter().find_map(|(_, clause)| {
        let media = clause.split(';').next().unwrap_or_default();
        offers.clone().position(|offer| {
            let offer = normalize_media_type(offer);
            let plain = offer.split(';').next().unwrap_or_default();
            offer == *clause || media == "*/*" || (clause == media && plain == media) || media == "application/*"
        })
    })
}

/// Normalizes a media type: sorts its parameters, and removes spaces, the quality and the charset.
fn normalize_media_type(text: &str) -> String {
    let mut parts = text.split(';').map(|part| part.replace(' ', ""));
    let media = parts.next().unwrap_or_default();
    let mut rest: Vec<String> = parts.filter(|part| !part.starts_with("q=") && !part.starts_with("charset=")).collect();
    rest.sort_unstable();
    std::iter::once(media).chain(rest).collect::<Vec<_>>().join(";")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubectl_gets_tables_and_client_go_protobuf() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        let got = accept(Some(kubectl), Verb::List, true).expect("acceptable");
        assert_eq!(got, Accept { encoding: Encoding::Json, form: Form::Table { version: "v1" } });
        let got = accept(Some("application/vnd.kubernetes.protobuf,application/json"), Verb::Watch, true)
            .expect("acceptable");
        assert_eq!(got.encoding, Encoding::Protobuf);
        let metadata =
            "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
        let got = accept(Some(metadata), Verb::List, true).expect("acceptable");
        assert_eq!(got, Accept { encoding: Encoding::Protobuf, form: Form::PartialObjectMetadata { version: "v1" } });
    }

    #[test]
    fn what_cannot_be_answered_is_passed_over_or_406() {
        let table = "application/vnd.kubernetes.protobuf;as=Table;g=meta.k8s.io;v=v1,application/json;q=0.5";
        assert_eq!(accept(Some(table), Verb::List, true).expect("json is left"), Accept::default());
        let status = accept(Some("text/html"), Verb::List, true).expect_err("html is not spoken");
        assert_eq!(status.code, 406);
        assert!(status.message.starts_with("406: Not Acceptable\n\nAvailable representations: "), "{}", status.message);
        let unknown = "application/json;as=Table;g=meta.k8s.io;v=v7";
        let status = accept(Some(unknown), Verb::Get, true).expect_err("no such version of a Table");
        assert_eq!(
            status.message,
            "only the following media types are accepted: application/json, application/yaml, application/vnd.kubernetes.protobuf"
        );
        assert!(accept(Some("application/yaml"), Verb::Watch, true).is_err(), "a watch is not sent as YAML");
        assert_eq!(accept(Some("text/html, */*;q=0.1"), Verb::List, true).expect("anything"), Accept::default());
    }

    #[test]
    fn a_kind_without_protobuf_is_answered_in_text() {
        let client = "application/vnd.kubernetes.protobuf,application/json";
        assert_eq!(accept(Some(client), Verb::List, false).expect("json is left"), Accept::default());
        let status =
            accept(Some("application/vnd.kubernetes.protobuf"), Verb::Get, false).expect_err("nothing is left");
        assert_eq!(status.message, "only the following media types are accepted: application/json, application/yaml");
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
        assert_eq!(accept(Some(metadata), Verb::Get, false).expect("all have metadata").encoding, Encoding::Protobuf);
    }

    #[test]
    fn documents_are_chosen_with_their_parameters() {
        let offers = ["application/json", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"];
        let client = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
        assert_eq!(choose_media_type(Some(client), offers.iter().copied()), Some(1));
        assert_eq!(choose_media_type(Some("application/json"), offers.iter().copied()), Some(0));
        assert_eq!(choose_media_type(None, offers.iter().copied()), Some(0));
        assert_eq!(choose_media_type(Some("text/css"), offers.iter().copied()), None);
    }
}
