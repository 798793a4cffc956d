//! Pause binary: the sandbox container's process, which holds the pod's namespaces until it receives
//! SIGTERM. It reaps orphans when the pod's containers share its PID namespace.
//!
//! The ELF file is assembled here, so that a node needs no registry, compiler or host file for it.
//! The equivalent in C:
//!
//! ```c
//! sigset_t set = { SIGINT, SIGTERM, SIGCHLD };
//! sigprocmask(SIG_BLOCK, &set, NULL);
//! do {
//!     while (wait4(-1, NULL, WNOHANG, NULL) > 0) {}
//!     received = sigtimedwait(&set, NULL, NULL);
//! } while (received < 0 || received == SIGCHLD);
//! exit(0);
//! ```
//!
//! `sigtimedwait` receives a blocked signal even in PID 1 of a namespace, so no handler is needed.

/// The configuration of the sandbox image, as Dockerfile instructions.
pub const IMAGE_CONFIG: [&str; 2] = [r#"ENTRYPOINT ["/pause"]"#, "LABEL quorate.dev/image=pause"];

/// The virtual address at which the ELF file is loaded.
const BASE: u64 = 0x40_0000;
/// Size in bytes of the ELF header (64) plus one program header (56).
const HEADERS: u64 = 120;
/// Bits of SIGINT (2), SIGTERM (15) and SIGCHLD (17): signal n is bit n - 1.
const SIGNALS: u64 = (1 << 1) | (1 << 14) | (1 << 16);

/// x86-64. System calls: rt_sigprocmask 14, wait4 61, rt_sigtimedwait 128, exit 60.
const CODE_X86_64: &[u8] = &[
    0xb8, 14, 0, 0, 0, // mov eax, 14
    0x31, 0xff, // xor edi, edi              ; SIG_BLOCK
    0x48, 0x8d, 0x35, 76, 0, 0, 0, // lea rsi, [rip + 76]       ; the signals
    0x31, 0xd2, // xor edx, edx
    0x41, 0xba, 8, 0, 0, 0, // mov r10d, 8               ; size of the set
    0x0f, 0x05, // syscall
    0xb8, 61, 0, 0, 0, // reap: mov eax, 61
    0x83, 0xcf, 0xff, // or edi, -1                ; any child
    0x31, 0xf6, // xor esi, esi
    0xba, 1, 0, 0, 0, // mov edx, 1                ; WNOHANG
    0x45, 0x31, 0xd2, // xor r10d, r10d
    0x0f, 0x05, // syscall
    0x85, 0xc0, // test eax, eax
    0x7f, 0xe8, // jg reap
    0xb8, 128, 0, 0, 0, // mov eax, 128
    0x48, 0x8d, 0x3d, 30, 0, 0, 0, // lea rdi, [rip + 30]       ; the signals
    0x31, 0xf6, // xor esi, esi
    0x31, 0xd2, // xor edx, edx              ; no timeout
    0x41, 0xba, 8, 0, 0, 0, // mov r10d, 8
    0x0f, 0x05, // syscall
    0x85, 0xc0, // test eax, eax
    0x78, 0xcc, // js reap                   ; negative: interrupted
    0x83, 0xf8, 17, // cmp eax, 17               ; SIGCHLD
    0x74, 0xc7, // je reap
    0xb8, 60, 0, 0, 0, // mov eax, 60
    0x31, 0xff, // xor edi, edi
    0x0f, 0x05, // syscall
];

/// AArch64. System calls: rt_sigprocmask 135, wait4 260, rt_sigtimedwait 137, exit 93.
const CODE_AARCH64: &[u32] = &[
    0xd280_0000, // mov x0, #0                ; SIG_BLOCK
    0x1000_0321, // adr x1, . + 100           ; the signals
    0xd280_0002, // mov x2, #0
    0xd280_0103, // mov x3, #8                ; size of the set
    0xd280_10e8, // mov x8, #135
    0xd400_0001, // svc #0
    0x9280_0000, // reap: mov x0, #-1         ; any child
    0xd280_0001, // mov x1, #0
    0xd280_0022, // mov x2, #1                ; WNOHANG
    0xd280_0003, // mov x3, #0
    0xd280_2088, // mov x8, #260
    0xd400_0001, // svc #0
    0xf100_001f, // cmp x0, #0
    0x54ff_ff2c, // b.gt reap
    0x1000_0180, // adr x0, . + 48            ; the signals
    0xd280_0001, // mov x1, #0
    0xd280_0002, // mov x2, #0                ; no timeout
    0xd280_0103, // mov x3, #8
    0xd280_1128, // mov x8, #137
    0xd400_0001, // svc #0
    0xb7ff_fe40, // tbnz x0, #63, reap        ; negative: interrupted
    0xf100_441f, // cmp x0, #17               ; SIGCHLD
    0x54ff_fe00, // b.eq reap
    0xd280_0000, // mov x0, #0
    0xd280_0ba8, // mov x8, #93
    0xd400_0001, // svc #0
];

/// The pause binary for a Docker architecture name; `None` if the architecture is not supported.
#[must_use]
pub fn program(architecture: &str) -> Option<Vec<u8>> {
    let (machine, code) = match architecture {
        "amd64" | "x86_64" => (62, CODE_X86_64.to_vec()),
        "arm64" | "aarch64" => {
            (183, CODE_AARCH64.iter().flat_map(|word| word.to_le_bytes()).collect())
        }
        _ => return None,
    };
    Some(elf(machine, &code))
}

/// The root file system of the sandbox image, as a tar archive.
///
/// # Errors
/// If the archive cannot be written.
pub fn root_filesystem(program: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut header = tar::Header::new_gnu();
    header.set_size(program.len() as u64);
    header.set_mode(0o755);
    header.set_cksum();
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "pause", program)?;
    archive.into_inner()
}

/// Builds an ELF executable with a single segment that holds the headers, the code and the signal
/// set.
fn elf(machine: u16, code: &[u8]) -> Vec<u8> {
    let size = HEADERS + code.len() as u64 + 8;
    let mut file = Vec::new();
    file.extend_from_slice(&[0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    for half in [2, machine] {
        file.extend_from_slice(&half.to_le_bytes()); // type: executable; machine
    }
    file.extend_from_slice(&1u32.to_le_bytes()); // version
    for word in [BASE + HEADERS, 64, 0] {
        file.extend_from_slice(&word.to_le_bytes()); // entry, program headers, sections
    }
    file.extend_from_slice(&0u32.to_le_bytes()); // flags
    for half in [64u16, 56, 1, 64, 0, 0] {
        file.extend_from_slice(&half.to_le_bytes()); // sizes and counts of the headers
    }
    for word in [1u32, 5] {
        file.extend_from_slice(&word.to_le_bytes()); // load; read and execute
    }
    for word in [0, BASE, BASE, size, size, 0x1_0000] {
        file.extend_from_slice(&word.to_le_bytes()); // offset, addresses, sizes, alignment
    }
    file.extend_from_slice(code);
    file.extend_from_slice(&SIGNALS.to_le_bytes());
    file
}

#[cfg(test)]
#[path = "pause_test.rs"]
mod tests;
