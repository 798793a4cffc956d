use std::sync::Arc;

use quorate_objects::signing_request::certificate;
use quorate_pki::{Subject, issuer_in};
use quorate_registry::Subresource;
use serde_json::json;

use super::*;
use crate::credentials::testing::{Master, info, until};

/// For an RSA key, the user `alice` in `dev`, and a credential ID from the far future.
const ALICE: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIICkjCCAXoCAQAwTTEOMAwGA1UEAwwFYWxpY2UxDDAKBgNVBAoMA2RldjEtMCsG
A1UECwwkcXVvcmF0ZTpjcmVkZW50aWFsOjk5OTk5OTk5OTk5OTk5LWFiMIIBIjAN
BgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA7Wsr1b/N7NC382PQO/ubuOWyA7sj
LkHLQhcNRBIm7OvJMkdykh8zZE8vxaDDnHS9t7XEZDm8bn+les0rbEEKeTG+Re2Y
qR0ICm112hunH2k0vyqXvtjwANo+e+5I/cz8eQEokmBGLenSbN2mPwFdWnb3G0Pg
/2FeMbM6EvABIzvpvyiBlg8kEcHiZPX+pZRFblyXnUpNaz9wYIl5/3PFuHMwksc1
z7vFPI9JxLnBwmFI3mabZmYmsONw5p6MTBFjf847om8RwFg1jHQuRyIKq0+oihML
7MAffacgPu6pPuZ3xSXU+fRUPiJJzcD8fdL9fjtIkA7FlP9GJkTtX9BnLQIDAQAB
oAAwDQYJKoZIhvcNAQELBQADggEBAD98M45Cb0lOz5kWacY9pBSX/wllCcxbjv6O
8Qq/srBnavRWxbzt0boQmyXz7TJYJebCnK0pqWUPeRMkBqDkU8cNRWB7YB+xG6Xu
byyBMJeAEENPH3GRQAZ/kNHYooH40mn9vl3a3wEA+Wp4j9yet/ga9HGfSIme90kn
MzbUcTx8AKHa5TJUrg+1NsY/ID06tMJtOcOUTDKb0PGfSflXcewZtzQXa0X8XWy1
m+i31TXS1sEtIXaUdocOcbpj8OPNMolruOorIc33ohYpgXp3jdnQ/OAs9WF9SSKE
q1OAcIL3w+azppOeqRlFEG+BjglwGrj4WTdonDKofFiQQC/pals=
-----END CERTIFICATE REQUEST-----
";

async fn submit(master: &Master, name: &str, usage: &str, condition: &str) {
    let mut request = json!({
        "apiVersion": KIND.api_version(), "kind": KIND.kind, "metadata": {"name": name},
        "spec": {
            "request": ByteString(ALICE.into()), "signerName": CLIENT_SIGNER, "usages": [usage],
            "expirationSeconds": 900,
        },
    });
    let options = WriteOptions::default();
    master.registry.create(request.clone(), &options).await.unwrap();
    request["status"] = json!({"conditions": [{"type": condition, "status": "True"}]});
    master.registry.replace(request, Subresource::Approval, &options).await.unwrap();
}

fn stored(master: &Master, name: &str) -> Option<Arc<CertificateSigningRequest>> {
    master.registry.cache().get(KIND, "", name)?.typed().ok()
}

#[tokio::test]
async fn only_approved_requests_get_a_certificate_and_it_can_be_revoked() {
    let master = Master::start().await;
    submit(&master, "denied", CLIENT_AUTH, "Denied").await;
    submit(&master, "pending", CLIENT_AUTH, "Seen").await;
    submit(&master, "server", "server auth", APPROVED).await;
    submit(&master, "valid", CLIENT_AUTH, APPROVED).await;
    for name in ["server", "valid"] {
        until(|| stored(&master, name).is_some_and(|request| is_finished(&request))).await;
    }
    for name in ["denied", "pending", "server"] {
        assert!(certificate(&stored(&master, name).unwrap()).is_empty(), "{name}");
    }
    assert!(has(&stored(&master, "server").unwrap(), FAILED));

    let pem = String::from_utf8(certificate(&stored(&master, "valid").unwrap()).to_vec()).unwrap();
    let issued = info(&pem);
    assert_eq!(issued.subject, SigningRequest::parse(ALICE.as_bytes()).unwrap().subject);
    assert_eq!((issued.lifetime().as_secs(), issued.serves), (900, false));
    assert_ne!(issued.id.created_ms(), 99_999_999_999_999);
    assert!(issuer_in(&master.credentials.bundle(), &pem).is_some());
    let users = master.credentials.list_users().await.unwrap();
    assert_eq!((users[0].name.as_str(), users[0].state.as_str()), ("alice", "valid"));
    master.credentials.revoke_user("alice").await.unwrap();
    until(|| master.is_revoked(&pem)).await;
}

#[test]
fn identities_of_the_cluster_are_never_signed() {
    let mut request = SigningRequest::parse(ALICE.as_bytes()).unwrap();
    assert!(profile_for(&request).is_ok());
    for (name, groups) in [
        ("alice", "system:masters"),
        ("alice", "dev system:masters"),
        ("alice", "system:nodes"),
        ("alice", "system:bootstrappers:quorate:masters"),
        ("system:node:n1", ""),
        ("system:quorate:master", ""),
        ("system:serviceaccount:kube-system:default", ""),
        ("kubernetes-admin", ""),
        (FRONT_PROXY, ""),
        ("", ""),
    ] {
        let organisations = groups.split_whitespace().map(str::to_owned).collect();
        request.subject = Subject { common_name: name.to_owned(), organisations };
        assert!(matches!(profile_for(&request), Err(AdminError::Invalid(_))), "{name} {groups}");
    }
}
