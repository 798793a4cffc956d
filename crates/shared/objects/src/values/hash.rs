//! Stable hash (FNV-1a) for values that must be identical across processes and versions.

/// FNV-1a with 64 bits: the same in every process and in every version, for names and marks that
/// outlive both. It withstands nobody who looks for collisions.
#[must_use]
pub fn fnv(data: &[u8]) -> u64 {
    data.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::fnv;

    /// From the authors' table: www.isthe.com/chongo/tech/comp/fnv.
    #[test]
    fn it_is_fnv_1a() {
        let hashes = ["", "a", "foobar"].map(|text| fnv(text.as_bytes()));
        assert_eq!(hashes, [0xcbf2_9ce4_8422_2325, 0xaf63_dc4c_8601_ec8c, 0x8594_4171_f739_67e8]);
    }
}
