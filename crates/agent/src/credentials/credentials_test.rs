use quorate_pki::{CertificateAuthority, Profile};

use super::*;

#[test]
fn certificate_must_cover_all_hollow_nodes() {
    let authority = CertificateAuthority::new().unwrap();
    let check = |profile: Profile, count| {
        let mut options = AgentOptions::new("h", Vec::new(), "".into(), [127, 0, 0, 1].into());
        options.tls = Some(authority.issue(&profile).unwrap().into());
        check_hollow(&options, count)
    };
    check(Profile::hollow_nodes("h"), 100).unwrap();
    check(Profile::node("h-0"), 1).unwrap();
    assert!(check(Profile::node("h-0"), 2).is_err());
    let error = check(Profile::node("h"), 1).unwrap_err().to_string();
    assert!(error.contains("system:node:h-0"), "{error}");
}

#[tokio::test]
async fn reports_token_key_rotation_only() {
    let (publish, trust) = watch::channel(v1::Trust::default());
    let (out, reported) = mpsc::channel(8);
    let keys = async move {
        for key in ["a", "a", "", "a", "b"] {
            publish.send_replace(v1::Trust { token_key: key.to_owned(), ..Default::default() });
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(report_token_keys(trust, out, || ()), keys);
    assert_eq!(reported.len(), 1);
}
