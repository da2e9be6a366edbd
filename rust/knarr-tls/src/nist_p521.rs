//! ECDSA on the curve P-521, which Go supports and ring does not.

use std::sync::{Arc, LazyLock};

use p521::SecretKey;
use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use p521::pkcs8::DecodePrivateKey;
use ring::digest;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::sign::{self, Signer, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
const DIGEST_BYTES_MAX: usize = 64;

/// A handshake uses only the first. A CA may use any: OpenSSL signs with SHA-256 by default.
static VERIFIERS: [&dyn SignatureVerificationAlgorithm; 3] = [
    &Verifier(alg_id::ECDSA_SHA512, &digest::SHA512),
    &Verifier(alg_id::ECDSA_SHA384, &digest::SHA384),
    &Verifier(alg_id::ECDSA_SHA256, &digest::SHA256),
];

/// ring's signature algorithms, and those of this curve.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let standard = crate::ring_provider().signature_verification_algorithms;
    WebPkiSupportedAlgorithms {
        all: [standard.all, &VERIFIERS].concat().leak(),
        mapping: [standard.mapping, &[(SCHEME, &VERIFIERS[..1])]].concat().leak(),
    }
});

#[derive(Debug)]
struct Verifier(AlgorithmIdentifier, &'static digest::Algorithm);

impl SignatureVerificationAlgorithm for Verifier {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        // Leading zeros keep the value of a short digest, and give it a length that the library accepts.
        let mut hash = [0; DIGEST_BYTES_MAX];
        hash[DIGEST_BYTES_MAX - self.1.output_len()..].copy_from_slice(digest::digest(self.1, message).as_ref());
        VerifyingKey::from_sec1_bytes(key)
            .and_then(|key| key.verify_prehash(&hash, &Signature::from_der(signature)?))
            .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }
}

#[derive(Clone, Debug)]
struct PrivateKey(SigningKey);

/// Returns None for a key of another type.
pub(crate) fn parse_private_key(der: &PrivateKeyDer<'_>) -> Option<Arc<dyn sign::SigningKey>> {
    let der = der.secret_der();
    let key = SecretKey::from_pkcs8_der(der).ok().or_else(|| SecretKey::from_sec1_der(der).ok())?;
    Some(Arc::new(PrivateKey(key.into())))
}

impl sign::SigningKey for PrivateKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for PrivateKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature = self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
