use proptest::prelude::*;
use tokio::io::AsyncReadExt as _;

use super::*;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
}

/// A header block with `:method: POST`, `:authority` and one trailing field.
fn headers(authority: &[u8]) -> Vec<u8> {
    let length = u8::try_from(authority.len()).unwrap();
    [&[0x83, 0x41, length], authority, &[0x86]].concat()
}

/// "http://a.b", Huffman coded ('a' 00011, '.' 010111, 'b' 100011, then ones).
const CODED: [u8; 8] = [0x9d, 0x29, 0xae, 0xe3, 0x0c, 0x0d, 0x78, 0xff];

fn coded() -> Vec<u8> {
    [&[0x83, 0x41, 0x80 | 8][..], &CODED, &[0x86]].concat()
}

/// Feeds `bytes` through the rewriter in chunks of `piece` bytes and returns the output.
async fn read(bytes: &[u8], piece: usize) -> Vec<u8> {
    let pieces = bytes.chunks(piece).map(Ok::<_, io::Error>);
    let input = tokio_util::io::StreamReader::new(futures::stream::iter(pieces));
    let mut all = Vec::new();
    AuthorityRewrite::new(input, Arc::default()).read_to_end(&mut all).await.unwrap();
    all
}

fn connection(frames: &[Vec<u8>]) -> Vec<u8> {
    [PREFACE, &frames.concat()].concat()
}

#[tokio::test]
async fn rewrites_invalid_authority_in_every_request() {
    let good = headers(b"localhost");
    let traffic = |block: &[u8]| {
        connection(&[
            frame(4, 0, &[0; 18]),
            frame(1, 4, block),
            frame(0, 1, &[1; 300]),
            frame(1, 4 | PADDED, &[&[2], block, &[0, 0]].concat()),
            frame(1, 4, &good),
        ])
    };
    let urls = [headers(b"http://127.0.0.1:7001"), headers(b"https://m1:7001"), coded()];
    let paths = [headers(b"/var/kubelet.sock"), headers(b"%2Fvar%2Fkubelet.sock")];
    // "/a" and "%a", Huffman coded ('/' 011000, '%' 010101).
    let coded_paths = [0x60, 0x54].map(|first| vec![0x83, 0x41, 0x82, first, 0x7f, 0x86]);
    for bad in urls.into_iter().chain(paths).chain(coded_paths) {
        for piece in [1, 7, 10_000] {
            assert_eq!(read(&traffic(&bad), piece).await, traffic(&good), "in pieces of {piece}");
        }
    }
}

#[tokio::test]
async fn rewrites_the_path_that_a_python_client_sends() {
    let request = |authority: &[u8]| {
        let block = [b"@\x05:path\x04/a/b@\n:authority", authority, b"\x83\x86"].concat();
        connection(&[frame(1, 4, &block)])
    };
    assert_eq!(read(&request(b"\x0cvar%2Fk.sock"), 7).await, request(REPLACEMENT));
}

#[tokio::test]
async fn other_traffic_passes_through_unchanged() {
    let proper = connection(&[
        frame(1, 4, &headers(b"127.0.0.1:7001")),
        // Not rewritten, because the first request had a valid authority.
        frame(1, 4, &headers(b"http://late")),
    ]);
    let path = [&[0x04, 7][..], b"http://", &[0x86]].concat();
    let url_elsewhere = connection(&[frame(1, 4, &path)]);
    let cut = connection(&[frame(1, 4, &headers(b"http://a"))[..15].to_vec()]);
    for sent in
        [proper, url_elsewhere, cut, b"GET /healthz HTTP/1.1\r\n\r\n".to_vec(), b"PR".to_vec()]
    {
        for piece in [1, 5, 10_000] {
            assert_eq!(read(&sent, piece).await, sent, "in pieces of {piece}");
        }
    }
}

proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(
        bytes in proptest::collection::vec(any::<u8>(), 0..200),
        block in any::<bool>(),
        flags in any::<u8>(),
        piece in 1usize..50,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let sent = if block { connection(&[frame(1, flags, &bytes)]) } else { connection(&[bytes]) };
        let seen = runtime.block_on(read(&sent, piece));
        prop_assert!(seen.starts_with(PREFACE));
    }
}
