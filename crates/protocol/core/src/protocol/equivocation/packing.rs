//! Compresses a payload by storing only its differences from an earlier payload, the *base*.
//!
//! Every daemon keeps hundreds of heartbeats of every agent, and they differ in little but timestamps and digests.
//!
//! The differences are a series of steps. A step has a four-byte header: the number of literal bytes that follow it,
//! the number of bytes to copy from the base after those, and the offset to copy from. This format is used only in
//! memory.

use std::sync::Arc;

/// Payloads above this size are stored uncompressed. A compressed payload keeps an earlier payload (its base) in
/// memory, plus its differences from that base. This limit keeps their combined size below the maximum statement size.
const MAX_PACKED_BYTES: usize = 8 * 1024;
/// The minimum length of a match with the base payload. Shorter matches are stored as literal bytes.
const MIN_COPY: usize = 8;
/// The most bytes that one step can hold as literals, and the most that it can copy.
const MAX_RUN: usize = u8::MAX as usize;
/// Controls how long one payload serves as the compression base. It is replaced once the differences stored against it
/// total this many times its size.
const BASE_REUSE_FACTOR: usize = 4;
/// The hash table that indexes the base has `1 << INDEX_BITS` slots.
const INDEX_BITS: u32 = 11;

/// A payload that is stored as its differences from a base payload.
#[derive(Debug)]
pub(super) struct PackedPayload {
    base: Arc<[u8]>,
    /// The instructions that rebuild the payload from `base`. Empty if the payload equals `base`.
    steps: Box<[u8]>,
}

impl PackedPayload {
    pub(super) fn uncompressed(payload: &Arc<[u8]>) -> Self {
        Self { base: Arc::clone(payload), steps: Box::default() }
    }

    /// Rebuilds the original payload. Each step appends its literal bytes, and then a range copied from the base.
    pub(super) fn unpack(&self) -> Arc<[u8]> {
        if self.steps.is_empty() {
            return Arc::clone(&self.base);
        }
        let mut payload = Vec::new();
        let mut steps = &*self.steps;
        while let Some((&[literal_len, copy_len, offset_low, offset_high], rest)) = steps.split_first_chunk() {
            let (literal, rest) = rest.split_at(literal_len.into());
            let offset = usize::from(u16::from_le_bytes([offset_low, offset_high]));
            payload.extend_from_slice(literal);
            payload.extend_from_slice(&self.base[offset..][..copy_len.into()]);
            steps = rest;
        }
        payload.into()
    }
}

/// Compresses one author's statements, by storing each payload as its differences from an earlier one, `base`.
#[derive(Clone, Debug, Default)]
pub(super) struct PayloadPacker {
    base: Arc<[u8]>,
    /// A hash table for finding bytes that a payload shares with `base`. It maps the hash of [`MIN_COPY`] consecutive
    /// bytes to their offset in `base`.
    index: Vec<u16>,
    /// The total size, in bytes, of all differences encoded against the current `base`.
    difference_bytes: usize,
}

impl PayloadPacker {
    /// Compresses `payload` against the base, or makes it the new base. A very short or long one stays uncompressed.
    pub(super) fn pack(&mut self, payload: &Arc<[u8]>) -> PackedPayload {
        if !(MIN_COPY..=MAX_PACKED_BYTES).contains(&payload.len()) {
            return PackedPayload::uncompressed(payload);
        }

        let base_is_worn_out = self.difference_bytes >= self.base.len() * BASE_REUSE_FACTOR;
        // A short vote must not be the base for long heartbeats.
        let base_is_too_short = payload.len() > self.base.len() * 2;
        if base_is_worn_out || base_is_too_short {
            *self = Self { base: Arc::clone(payload), index: vec![0; 1 << INDEX_BITS], difference_bytes: 0 };
            for offset in 0..payload.len() {
                self.index[index_slot(&payload[offset..])] = offset as u16;
            }
            return PackedPayload::uncompressed(payload);
        }

        let steps = self.encode_differences(payload);
        self.difference_bytes += steps.len();
        PackedPayload { base: Arc::clone(&self.base), steps: steps.as_slice().into() }
    }

    /// Encodes the steps that rebuild the payload `rest` from the base. Each step is a count of literal bytes, a
    /// count of bytes to copy, the offset in the base to copy from, and then the literal bytes.
    fn encode_differences(&self, mut rest: &[u8]) -> Vec<u8> {
        let mut steps = Vec::with_capacity(rest.len());
        let mut expected = 0;
        while !rest.is_empty() {
            // Find the next match with the base. The bytes before it are stored as literals.
            let longest = rest.len().min(MAX_RUN);
            let found = (0..longest).find_map(|skip| Some((skip, self.find_in_base(&rest[skip..], expected + skip)?)));
            let (literal, offset) = found.unwrap_or((longest, 0));
            let pairs = rest[literal..].iter().zip(&self.base[offset..]);
            let copied = pairs.take(MAX_RUN).take_while(|(new, old)| new == old).count();

            steps.extend([literal as u8, copied as u8]);
            steps.extend((offset as u16).to_le_bytes());
            steps.extend_from_slice(&rest[..literal]);

            rest = &rest[literal + copied..];
            expected = offset + copied;
        }
        steps
    }

    /// Searches `self.base` for the first [`MIN_COPY`] bytes of `bytes`, and returns their offset. Tries the offset
    /// `expected` first, because the payload lines up with the base unless a field's length has changed.
    fn find_in_base(&self, bytes: &[u8], expected: usize) -> Option<usize> {
        let wanted = bytes.get(..MIN_COPY)?;
        let matches_at = |offset: usize| self.base.get(offset..offset + MIN_COPY) == Some(wanted);
        if matches_at(expected) {
            return Some(expected);
        }

        let indexed = usize::from(self.index[index_slot(bytes)]);
        matches_at(indexed).then_some(indexed)
    }
}

/// The slot in the base's hash table for the first [`MIN_COPY`] bytes, found by Fibonacci hashing.
fn index_slot(bytes: &[u8]) -> usize {
    let word = bytes.first_chunk().map_or(0, |first| u64::from_le_bytes(*first));
    (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - INDEX_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::Digest;

    fn noise(seed: usize, length: usize) -> Vec<u8> {
        (0..).flat_map(|block| Digest::sha256(format!("{seed} {block}").as_bytes()).0).take(length).collect()
    }

    #[test]
    fn payloads_of_any_length_and_content_are_restored_exactly() {
        let lengths = [0, 1, 7, 8, 9, 254, 255, 256, 511, MAX_PACKED_BYTES, MAX_PACKED_BYTES + 1];
        let payloads = lengths.map(|n| [noise(0, n), noise(n, n), vec![0; n]].map(Arc::<[u8]>::from)).concat();
        for first in &payloads {
            let mut packer = PayloadPacker::default();
            assert_eq!(packer.pack(first).unpack(), *first);
            for second in &payloads {
                assert_eq!(packer.clone().pack(second).unpack(), *second);
            }
        }
    }

    #[test]
    fn payloads_whose_fields_change_and_move_take_a_fraction_of_their_size() {
        let mut packer = PayloadPacker::default();
        for seed in 100..200 {
            let fields = (0..20).flat_map(|field| [noise(field, 100), noise(seed * 20 + field, (seed + field) % 7)]);
            let payload: Arc<[u8]> = fields.flatten().collect();
            let packed = packer.pack(&payload);
            assert_eq!(packed.unpack(), payload, "seed {seed}");
            assert!(packed.steps.len() < payload.len() / 8, "seed {seed}: {} bytes", packed.steps.len());
        }
    }
}
