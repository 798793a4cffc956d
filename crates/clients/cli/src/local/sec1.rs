//! Private keys in SEC1 form, as client-go writes them. The fabric8 Java client, which Spark and Flink
//! use, takes every PKCS #8 key for RSA.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The DER of a P-256 key that ring has generated is fixed, except for the scalar and the point.
const PKCS8_BEFORE_SCALAR: &[u8] = b"\x30\x81\x87\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\
    \x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x6d\x30\x6b\x02\x01\x01\x04\x20";
const SEC1_BEFORE_SCALAR: &[u8] = b"\x30\x77\x02\x01\x01\x04\x20";
/// Names the curve, which PKCS #8 does outside the key.
const SEC1_PARAMETERS: &[u8] = b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const SCALAR_BYTES: usize = 32;
/// The bytes that a line of 64 characters encodes.
const PEM_LINE_BYTES: usize = 48;

/// Converts a PEM key that the cluster has issued. Returns `None` for any other.
pub(super) fn from_pkcs8(pem: &str) -> Option<String> {
    let body = pem.trim().strip_prefix("-----BEGIN PRIVATE KEY-----")?;
    let body: String = body.strip_suffix("-----END PRIVATE KEY-----")?.split_whitespace().collect();
    let pkcs8 = STANDARD.decode(body).ok()?;
    let (scalar, point) =
        pkcs8.strip_prefix(PKCS8_BEFORE_SCALAR)?.split_at_checked(SCALAR_BYTES)?;
    let sec1 = [SEC1_BEFORE_SCALAR, scalar, SEC1_PARAMETERS, point].concat();
    let lines: Vec<String> = sec1.chunks(PEM_LINE_BYTES).map(|it| STANDARD.encode(it)).collect();
    let body = lines.join("\n");
    Some(format!("-----BEGIN EC PRIVATE KEY-----\n{body}\n-----END EC PRIVATE KEY-----\n"))
}

#[cfg(test)]
#[path = "sec1_test.rs"]
mod tests;
