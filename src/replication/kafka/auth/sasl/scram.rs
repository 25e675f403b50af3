//! SCRAM (RFC 5802, RFC 7677) as Kafka implements it: without SASLprep and without channel binding.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hotspare_os::sync::Mutex;

use super::LoginError;

/// Caches derived keys. Derivation takes milliseconds, and a failover opens many connections at once.
static KEYS: Mutex<BTreeMap<KeyInput, Keys>> = Mutex::new(BTreeMap::new());
/// The cache of derived keys is cleared at this size. Passwords and salts rarely change.
const CACHED_KEYS_MAX: usize = 100;
/// The highest accepted iteration count, which bounds the CPU time of key derivation. Kafka's own limit is 16,384.
const ITERATIONS_MAX: u32 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hash {
    Sha256,
    Sha512,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KeyInput {
    hash: Hash,
    password: String,
    salt: Vec<u8>,
    rounds: NonZeroU32,
}

#[derive(Clone)]
struct Keys {
    client: hmac::Tag,
    server: hmac::Tag,
}

pub(super) struct Scram {
    hash: Hash,
    password: String,
    nonce: String,
    /// Starts as `client-first-message-bare` and grows into the `AuthMessage` of the RFC.
    auth_message: String,
    stage: Stage,
}

enum Stage {
    Start,
    Salt,
    Signature(hmac::Tag),
}

impl Hash {
    fn hmac(self) -> hmac::Algorithm {
        match self {
            Hash::Sha256 => hmac::HMAC_SHA256,
            Hash::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Hash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Hash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }

    fn sign(self, key: &[u8], message: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.hmac(), key), message)
    }
}

impl KeyInput {
    fn keys(self) -> Keys {
        // Hold the lock during derivation, so that concurrent connections derive the keys only once.
        let mut cache = KEYS.lock();
        if let Some(keys) = cache.get(&self) {
            return keys.clone();
        }
        let mut salted = vec![0; self.hash.hmac().digest_algorithm().output_len()];
        pbkdf2::derive(self.hash.pbkdf2(), self.rounds, &self.salt, self.password.as_bytes(), &mut salted);
        let keys =
            Keys { client: self.hash.sign(&salted, b"Client Key"), server: self.hash.sign(&salted, b"Server Key") };
        if cache.len() >= CACHED_KEYS_MAX {
            cache.clear();
        }
        cache.insert(self, keys.clone());
        keys
    }
}

pub(super) fn nonce() -> String {
    STANDARD.encode(rand::random::<[u8; 24]>())
}

impl Scram {
    pub(super) fn new(hash: Hash, user: &str, password: &str, nonce: String) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let auth_message = format!("n={user},r={nonce}");
        Self { hash, password: password.to_owned(), nonce, auth_message, stage: Stage::Start }
    }

    pub(super) fn step(&mut self, challenge: Option<&[u8]>) -> Result<Option<Vec<u8>>, LoginError> {
        let challenge = std::str::from_utf8(challenge.unwrap_or_default());
        let challenge = challenge.map_err(|_| LoginError::InvalidResponse("the message is not UTF-8"))?;
        match &self.stage {
            Stage::Start => {
                self.stage = Stage::Salt;
                Ok(Some(format!("n,,{}", self.auth_message).into_bytes()))
            }
            Stage::Salt => self.prove(challenge).map(Some),
            Stage::Signature(expected) => {
                let signature = field(challenge, "v=").and_then(|text| STANDARD.decode(text).ok());
                match signature {
                    Some(signature)
                        if constant_time::verify_slices_are_equal(&signature, expected.as_ref()).is_ok() =>
                    {
                        Ok(None)
                    }
                    _ => Err(refused(challenge)
                        .unwrap_or(LoginError::InvalidResponse("the server signature does not match the password"))),
                }
            }
        }
    }

    /// Builds the client's final message, with the proof that it knows the password.
    fn prove(&mut self, challenge: &str) -> Result<Vec<u8>, LoginError> {
        if let Some(refused) = refused(challenge) {
            return Err(refused);
        }
        let nonce =
            field(challenge, "r=").filter(|nonce| nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce));
        let nonce = nonce.ok_or(LoginError::InvalidResponse("the nonce does not match"))?;
        let salt = field(challenge, "s=").and_then(|salt| STANDARD.decode(salt).ok());
        let salt = salt.ok_or(LoginError::InvalidResponse("it has no salt"))?;
        let rounds = field(challenge, "i=").and_then(|rounds| rounds.parse().ok());
        let rounds = rounds.filter(|rounds: &NonZeroU32| rounds.get() <= ITERATIONS_MAX);
        let rounds = rounds.ok_or(LoginError::InvalidResponse("the iteration count is missing or too large"))?;
        let keys = KeyInput { hash: self.hash, password: self.password.clone(), salt, rounds }.keys();

        // "biws" is the GS2 header "n,," in base64.
        let last = format!("c=biws,r={nonce}");
        self.auth_message = format!("{},{challenge},{last}", self.auth_message);
        let stored = digest::digest(self.hash.hmac().digest_algorithm(), keys.client.as_ref());
        let signature = self.hash.sign(stored.as_ref(), self.auth_message.as_bytes());
        let proof: Vec<u8> =
            keys.client.as_ref().iter().zip(signature.as_ref()).map(|(key, sign)| key ^ sign).collect();
        self.stage = Stage::Signature(self.hash.sign(keys.server.as_ref(), self.auth_message.as_bytes()));
        Ok(format!("{last},p={}", STANDARD.encode(proof)).into_bytes())
    }
}

fn field<'a>(message: &'a str, name: &str) -> Option<&'a str> {
    message.split(',').find_map(|field| field.strip_prefix(name))
}

fn refused(challenge: &str) -> Option<LoginError> {
    field(challenge, "e=").map(|error| LoginError::Refused(error.to_owned()))
}
