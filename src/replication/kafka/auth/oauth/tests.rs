use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Instant;

use serde_json::json;

use super::*;

fn of(properties: &[(&str, &str)]) -> Properties {
    properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn jwt(claims: &Value) -> String {
    format!("e30.{}.c2lnbmVk", URL_SAFE_NO_PAD.encode(claims.to_string()))
}

/// Starts a token endpoint that sends these responses in order. Returns its URL and the requests it receives.
fn endpoint(responses: Vec<(&'static str, String)>) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token?key=hunter2", listener.local_addr().unwrap());
    let (requested, requests) = channel();
    thread::spawn(move || {
        for (status, body) in responses {
            let (mut connection, _) = listener.accept().unwrap();
            let (mut request, mut buffer) = (String::new(), [0; 4096]);
            while !request.contains("grant_type=") {
                let length = connection.read(&mut buffer).unwrap();
                request.push_str(std::str::from_utf8(&buffer[..length]).unwrap());
            }
            requested.send(request).unwrap();
            let length = body.len();
            write!(connection, "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}")
                .unwrap();
        }
    });
    (url, requests)
}

fn oidc(url: &str) -> Properties {
    of(&[
        ("sasl.oauthbearer.method", "oidc"),
        ("sasl.oauthbearer.token.endpoint.url", url),
        ("sasl.oauthbearer.client.id", "me"),
        ("sasl.oauthbearer.client.secret", "hunter2"),
        ("sasl.oauthbearer.scope", "read write"),
        ("sasl.oauthbearer.extensions", "logicalCluster=lkc-1, pool=p"),
    ])
}

#[test]
fn a_server_is_asked_once_for_the_life_of_a_token() {
    let value = jwt(&json!({ "sub": "hotspare", "exp": 4_000_000_000_u64 }));
    let (url, requests) = endpoint(vec![("200 OK", json!({ "access_token": value }).to_string())]);
    let token = token(&oidc(&url)).unwrap();
    assert_eq!((&token.value, &*token.principal, token.expires_ms), (&value, "hotspare", 4_000_000_000_000));
    assert_eq!(token.extensions[0], ("logicalCluster".to_owned(), "lkc-1".to_owned()));
    assert!(!format!("{token:?}").contains(&value));
    let request = requests.recv().unwrap();
    assert!(request.contains("Basic bWU6aHVudGVyMg=="), "{request}");
    assert!(request.contains("grant_type=client_credentials&scope=read"), "{request}");
    // The mock token endpoint has stopped by now.
    assert_eq!(super::token(&oidc(&url)).unwrap(), token);
}

/// Makes the cached token of this endpoint due for a refresh.
fn age(url: &str) {
    for (_, known) in server::CACHE.lock().iter_mut().filter(|(properties, _)| properties[URL] == url) {
        known.renew_at = Instant::now();
    }
}

#[test]
fn a_token_is_renewed_in_the_background_and_serves_on_while_the_server_fails() {
    let token_of = |name: &str| json!({ "access_token": name, "expires_in": 3600 }).to_string();
    let (url, requests) =
        endpoint(vec![("200 OK", token_of("one")), ("500 Oh", String::new()), ("200 OK", token_of("two"))]);
    let first = token(&oidc(&url)).unwrap();
    assert_eq!((&*first.value, &*first.principal), ("one", "me"));
    age(&url);
    assert_eq!(requests.iter().take(3).count(), 3, "without a caller that asks");
    let mut served = std::iter::repeat_with(|| token(&oidc(&url)).unwrap());
    assert_eq!(served.find(|token| *token != first).unwrap().value, "two");
}

#[test]
fn a_server_that_refuses_or_is_silent_is_named_without_secrets() {
    let refusal = json!({ "error": "invalid_client", "error_description": "no such client" }).to_string();
    let (url, _requests) = endpoint(vec![("401 Unauthorized", refusal)]);
    let text = token(&oidc(&url)).unwrap_err().to_string();
    assert!(
        text.contains("the endpoint returned status 401 instead of a token: invalid_client: no such client. Repair: "),
        "{text}"
    );
    assert!(text.contains("/token\"") && !text.contains("hunter2"), "{text}");

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url_of_silent = format!("http://{}/", silent.local_addr().unwrap());
    thread::spawn(move || silent.incoming().for_each(drop));
    let text = token(&oidc(&url_of_silent)).unwrap_err().to_string();
    assert!(text.contains("the token request failed: ") && text.contains(". Repair: check the URL"), "{text}");

    let mut properties = oidc(&url);
    properties.remove("sasl.oauthbearer.client.secret");
    let text = token(&properties).unwrap_err().to_string();
    assert!(text.contains("\"sasl.oauthbearer.client.secret\": it is not set"), "{text}");
}

#[test]
fn a_token_is_read_from_its_file_at_each_login() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("token");
    let properties = of(&[("sasl.oauthbearer.token.endpoint.url", &format!("file://{}", path.display()))]);
    assert!(token(&properties).unwrap_err().to_string().contains("it cannot be read: No such file"));
    for value in ["one", "two"] {
        std::fs::write(&path, format!("{value}\n")).unwrap();
        assert_eq!(token(&properties).unwrap().value, value);
    }
    std::fs::write(&path, "hunter2\x01auth=other").unwrap();
    let text = token(&properties).unwrap_err().to_string();
    assert!(text.contains("there is no token in this file") && !text.contains("hunter2"), "{text}");
}

#[test]
fn an_unsecured_token_says_what_its_configuration_says() {
    let config =
        "principalClaimName=azp principal=fubar scopeClaimName=roles scope=role1,role2 lifeSeconds=60 extension_a=b";
    let token = unsecured::token(config, 1000).unwrap();
    assert_eq!((&*token.principal, token.expires_ms), ("fubar", 61_000));
    assert_eq!(token.extensions, [("a".to_owned(), "b".to_owned())]);
    let parts: Vec<_> = token.value.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).unwrap()).collect();
    let claims: Value = serde_json::from_slice(&parts[1]).unwrap();
    assert_eq!((&*parts[0], parts.len(), &*parts[2]), (&br#"{"alg":"none"}"#[..], 3, &b""[..]));
    assert_eq!(claims, json!({ "azp": "fubar", "roles": ["role1", "role2"], "iat": 1, "exp": 61 }));
    for (config, why) in [
        ("scope=a", "it has no principal"),
        ("principal=", "each entry must have the form name=value"),
        ("principal=a b=c", "the value has an unknown key"),
        ("principal=a lifeSeconds=x", "lifeSeconds must be an integer"),
        ("principal=a extension_auth=x", "an extension must be name=value"),
    ] {
        assert!(unsecured::token(config, 0).unwrap_err().to_string().contains(why));
    }
}
