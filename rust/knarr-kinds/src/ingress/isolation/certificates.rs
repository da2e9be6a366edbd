//! Checks that a tenant's certificate names only the tenant's hosts. Traefik pools the certificates of all namespaces,
//! and chooses among them by the host names that they contain.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_value::Value;
use x509_parser::extensions::GeneralName;

use super::granted_hosts::GrantedHosts;
use crate::certificate::pem::{self, Block, CERTIFICATE};

pub const CERTIFICATE_KEY: &str = "tls.crt";
pub const PRIVATE_KEY: &str = "tls.key";
const PEM_MARK: &str = "-----BEGIN";

/// Checks a Secret that a route uses. An empty Secret passes: it is filled later, and checked then.
pub fn check_secret(secret: &Value, hosts: &GrantedHosts) -> Result<(), String> {
    let name = secret.str_at(&["metadata", "name"]);
    let field = format!("the certificate in the Secret {name}");
    let [chain, key] = [CERTIFICATE_KEY, PRIVATE_KEY].map(|key| {
        let bytes = STANDARD.decode(secret.str_at(&["data", key])).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    });
    // Require PEM. Traefik would treat any other text as a path, and read that file, even /dev/zero.
    if [&chain, &key].iter().any(|text| !text.is_empty() && !text.contains(PEM_MARK)) {
        return Err(format!("{CERTIFICATE_KEY} and {PRIVATE_KEY} in the Secret {name} must be in PEM format"));
    }
    let unreadable = || format!("{field} cannot be read");
    let blocks: Vec<Block<'_>> = pem::blocks(&chain).collect();
    if blocks.len() != chain.matches(PEM_MARK).count() {
        return Err(unreadable());
    }
    // Check all blocks, because Traefik skips any block that it cannot read and uses the next one. After the first
    // block, ignore names without a dot: they are CA names such as R11.
    for (index, block) in blocks.iter().filter(|block| block.label == CERTIFICATE).enumerate() {
        for names in names_in(block).ok_or_else(unreadable)? {
            // Split each name at commas, because Traefik joins all names with commas and later splits them again.
            let may_be_host =
                |name: &&str| !name.is_empty() && !name.contains(' ') && (index == 0 || name.contains('.'));
            names.split(',').filter(may_be_host).try_for_each(|name| hosts.check(&field, name))?;
        }
    }
    Ok(())
}

/// The common names and DNS names of a certificate, or None if the certificate or a name cannot be parsed.
fn names_in(block: &Block<'_>) -> Option<Vec<String>> {
    let certificate = block.certificate()?;
    let mut names = Vec::new();
    for name in certificate.subject().iter_common_name() {
        names.push(name.as_str().ok()?.to_owned());
    }
    for name in certificate.subject_alternative_name().ok()?.iter().flat_map(|found| &found.value.general_names) {
        match name {
            GeneralName::DNSName(name) => names.push((*name).to_owned()),
            GeneralName::Invalid(..) => return None,
            _ => {}
        }
    }
    Some(names)
}
