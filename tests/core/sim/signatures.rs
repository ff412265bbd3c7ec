//! Checks the stand-in for Ed25519 that most seeds use.

use testkit::protocol::signatures::Scheme;
use zeta_bft_core::protocol::signing::{Domain, Signatures as _, SigningKey, VerifyingKey};

#[test]
fn a_symbolic_signature_is_bound_to_its_key_domain_and_payload() {
    let scheme = Scheme::Symbolic([7; 32]);
    let key = SigningKey::from_seed(&[1; 32]);
    let other = SigningKey::from_seed(&[2; 32]);
    let verifier = |key: &SigningKey| VerifyingKey::new(key.public()).expect("a usable key");
    let signature = scheme.sign(&key, Domain::Vote, b"up");
    assert!(scheme.verify(&verifier(&key), Domain::Vote, b"up", &signature).is_ok());
    for domain in Domain::ALL {
        assert_eq!(scheme.verify(&verifier(&key), *domain, b"up", &signature).is_ok(), *domain == Domain::Vote);
    }
    assert!(scheme.verify(&verifier(&other), Domain::Vote, b"up", &signature).is_err());
    assert!(scheme.verify(&verifier(&key), Domain::Vote, b"uq", &signature).is_err());
    assert!(Scheme::Symbolic([8; 32]).verify(&verifier(&key), Domain::Vote, b"up", &signature).is_err());
    assert!(Scheme::Ed25519.verify(&verifier(&key), Domain::Vote, b"up", &signature).is_err());
}
