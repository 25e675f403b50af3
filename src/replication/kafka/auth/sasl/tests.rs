use openssl::hash::{MessageDigest, hash};
use openssl::pkcs5::pbkdf2_hmac;
use openssl::pkey::PKey;
use openssl::sign::Signer;

use super::*;

fn of(properties: &[(&str, &str)]) -> Properties {
    properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn by_password(mechanism: &str) -> Login {
    Login::begin(&of(&[("sasl.mechanisms", mechanism), ("sasl.username", "a=b,c"), ("sasl.password", "hunter2")]))
        .unwrap()
}

fn text(message: Option<Vec<u8>>) -> String {
    String::from_utf8(message.unwrap()).unwrap()
}

#[test]
fn plain_sends_name_and_password_once() {
    let mut login = by_password("PLAIN");
    assert!(!format!("{login:?}").contains("hunter2"));
    assert_eq!(login.mechanism(), "PLAIN");
    assert_eq!(text(login.step(None).unwrap()), "\0a=b,c\0hunter2");
    assert_eq!(login.step(Some(b"")), Ok(None));
}

/// The example of RFC 7677, after the first message.
fn example() -> Scram {
    let mut scram = Scram::new(Hash::Sha256, "user", "pencil", "rOprNGfwEbeRWgbNEkqO".to_owned());
    assert_eq!(text(scram.step(None).unwrap()), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
    scram
}

const SALT: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

#[test]
fn scram_matches_the_rfc_example() {
    let mut scram = example();
    assert_eq!(
        text(scram.step(Some(SALT.as_bytes())).unwrap()),
        "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    );
    assert_eq!(scram.step(Some(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")), Ok(None));
}

#[test]
fn a_server_that_does_not_know_the_password_is_no_broker() {
    for last in ["v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5=", "v=", "", "v=AAAA"] {
        let mut scram = example();
        scram.step(Some(SALT.as_bytes())).unwrap();
        assert_eq!(
            scram.step(Some(last.as_bytes())),
            Err(LoginError::InvalidResponse("the server signature does not match the password")),
            "{last}"
        );
    }
    let mut scram = example();
    scram.step(Some(SALT.as_bytes())).unwrap();
    assert_eq!(scram.step(Some(b"e=invalid-proof")), Err(LoginError::Refused("invalid-proof".to_owned())));
    for (first, why) in [
        ("r=rOprNGfwEbeRWgbNEkqO,s=AAAA,i=4096", "the nonce does not match"),
        ("r=another,s=AAAA,i=4096", "the nonce does not match"),
        ("r=rOprNGfwEbeRWgbNEkqOx,i=4096", "it has no salt"),
        ("r=rOprNGfwEbeRWgbNEkqOx,s=AAAA,i=0", "the iteration count is missing or too large"),
        ("r=rOprNGfwEbeRWgbNEkqOx,s=AAAA,i=4000000000", "the iteration count is missing or too large"),
    ] {
        assert_eq!(example().step(Some(first.as_bytes())), Err(LoginError::InvalidResponse(why)));
    }
}

#[test]
fn scram_by_sha_512_agrees_with_another_implementation() {
    let sha = MessageDigest::sha512();
    let sign = |key: &[u8], message: &[u8]| {
        let key = PKey::hmac(key).unwrap();
        Signer::new(sha, &key).unwrap().sign_oneshot_to_vec(message).unwrap()
    };
    let mut login = by_password("SCRAM-SHA-512");
    let first = text(login.step(None).unwrap());
    let first = first.strip_prefix("n,,").unwrap();
    let nonce = first.strip_prefix("n=a=3Db=2Cc,r=").unwrap();
    let challenge = format!("r={nonce}more,s=c2FsdA==,i=5000");
    let last = text(login.step(Some(challenge.as_bytes())).unwrap());
    let (unproven, proof) = last.rsplit_once(",p=").unwrap();

    let mut salted = [0; 64];
    pbkdf2_hmac(b"hunter2", b"salt", 5000, sha, &mut salted).unwrap();
    let signed = format!("{first},{challenge},{unproven}");
    let stored = hash(sha, &sign(&salted, b"Client Key")).unwrap();
    let signature = sign(&stored, signed.as_bytes());
    let proof = openssl::base64::decode_block(proof).unwrap();
    let key: Vec<u8> = proof.iter().zip(&signature).map(|(proof, signature)| proof ^ signature).collect();
    assert_eq!(*hash(sha, &key).unwrap(), *stored);
    let response = openssl::base64::encode_block(&sign(&sign(&salted, b"Server Key"), signed.as_bytes()));
    assert_eq!(login.step(Some(format!("v={response}").as_bytes())), Ok(None));
}

#[test]
fn a_rejected_token_reports_the_brokers_reason() {
    let properties = of(&[
        ("sasl.mechanism", "OAUTHBEARER"),
        ("enable.sasl.oauthbearer.unsecure.jwt", "true"),
        ("sasl.oauthbearer.config", "principal=admin extension_tenant=a"),
    ]);
    let mut login = Login::begin(&properties).unwrap();
    let first = text(login.step(None).unwrap());
    assert!(first.starts_with("n,,\x01auth=Bearer ey") && first.ends_with(".\x01tenant=a\x01\x01"), "{first:?}");
    assert_eq!(login.step(Some(br#"{"status":"invalid_token"}"#)), Ok(Some(vec![1])));
    assert_eq!(login.refusal(), Some(r#"{"status":"invalid_token"}"#));
    assert!(matches!(login.step(Some(b"")), Err(LoginError::Refused(_))));

    let mut login = Login::begin(&properties).unwrap();
    login.step(None).unwrap();
    assert_eq!((login.step(Some(b"")), login.refusal()), (Ok(None), None));
}

#[test]
fn missing_sasl_properties_are_named() {
    for (properties, why) in [
        (
            of(&[]),
            "\"sasl.mechanisms\" \"GSSAPI\": hotspare does not support this mechanism. Repair: use PLAIN, SCRAM-SHA-256",
        ),
        (of(&[("sasl.mechanism", "PLAIN")]), "\"sasl.username\": it is not set, but PLAIN needs it. Repair: set it in"),
        (of(&[("sasl.mechanism", "OAUTHBEARER")]), "OAUTHBEARER has no source of tokens. Repair: set it to oidc"),
    ] {
        let text = Login::begin(&properties).unwrap_err().to_string();
        assert!(text.starts_with("kafka property ") && text.contains(why), "{text}");
    }
}
