//! Finds all quotes, backslashes and control characters of a text in one pass of vector instructions. The parser then finds the
//! end of a string without reading it. [`plain_end`] is the scalar twin.
#![allow(unsafe_code)]

use crate::scan::plain_end;

const BLOCK_BYTES: usize = 32;
/// The bytes of text that one unaligned 64-bit load of the bitmap is sure to cover.
const WORD_BITS: usize = 56;

type Block = [u8; BLOCK_BYTES];

/// One bit for each byte of a text. Empty on processors without AVX2 or NEON.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Marks<'a>(&'a [u8]);

impl<'a> Marks<'a> {
    pub(super) fn of(text: &[u8], buffer: &'a mut Vec<[u8; 4]>) -> Self {
        buffer.clear();
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx2") {
            // SAFETY: the processor has AVX2.
            unsafe { mark_with_avx2(text, buffer) };
        }
        #[cfg(all(target_arch = "aarch64", target_endian = "little"))]
        if std::arch::is_aarch64_feature_detected!("neon") {
            // SAFETY: the processor has NEON.
            unsafe { mark_with_neon(text, buffer) };
        }
        Self(buffer.as_flattened())
    }

    /// The same as [`plain_end`], for the text that was marked.
    #[inline(always)]
    pub(super) fn plain_end(self, text: &[u8], mut at: usize) -> usize {
        while let Some(word) = self.0.get(at / 8..at / 8 + 8).and_then(<[u8]>::first_chunk) {
            match u64::from_le_bytes(*word) >> (at % 8) {
                0 => at += WORD_BITS,
                marks => return at + marks.trailing_zeros() as usize,
            }
        }
        plain_end(text, at)
    }
}

/// Pads the text with zeros. They are control characters, so the end of the text has a mark.
#[inline(always)]
fn mark_blocks(text: &[u8], marks: &mut Vec<[u8; 4]>, mark: impl Fn(&Block) -> u32) {
    let ((blocks, rest), mut last) = (text.as_chunks(), [0; BLOCK_BYTES]);
    last[..rest.len()].copy_from_slice(rest);
    marks.resize(blocks.len() + 3, [u8::MAX; 4]);
    for (marks, block) in marks.iter_mut().zip(blocks) {
        *marks = mark(block).to_le_bytes();
    }
    marks[blocks.len()] = mark(&last).to_le_bytes();
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn mark_with_avx2(text: &[u8], marks: &mut Vec<[u8; 4]>) {
    use std::arch::x86_64::{
        _mm256_cmpeq_epi8, _mm256_loadu_si256, _mm256_min_epu8, _mm256_movemask_epi8, _mm256_or_si256, _mm256_set1_epi8,
    };
    let [quote, backslash, control_max] = [b'"', b'\\', 0x1F].map(|byte| _mm256_set1_epi8(byte.cast_signed()));
    mark_blocks(text, marks, |block| {
        // SAFETY: a block has the 32 bytes that are read, and the load needs no alignment.
        let bytes = unsafe { _mm256_loadu_si256(block.as_ptr().cast()) };
        let is_control = _mm256_cmpeq_epi8(_mm256_min_epu8(bytes, control_max), bytes);
        let is_syntax = _mm256_or_si256(_mm256_cmpeq_epi8(bytes, quote), _mm256_cmpeq_epi8(bytes, backslash));
        _mm256_movemask_epi8(_mm256_or_si256(is_control, is_syntax)).cast_unsigned()
    });
}

#[cfg(all(target_arch = "aarch64", target_endian = "little"))]
#[target_feature(enable = "neon")]
fn mark_with_neon(text: &[u8], marks: &mut Vec<[u8; 4]>) {
    use std::arch::aarch64::{
        vandq_u8, vceqq_u8, vcltq_u8, vdupq_n_u8, vdupq_n_u64, vgetq_lane_u32, vld1q_u8_x2, vorrq_u8, vpaddq_u8,
        vreinterpretq_u8_u64, vreinterpretq_u32_u8,
    };
    let [quote, backslash, space] = [b'"', b'\\', b' '].map(|byte| vdupq_n_u8(byte));
    let bits = vreinterpretq_u8_u64(vdupq_n_u64(0x8040_2010_0804_0201));
    mark_blocks(text, marks, |block| {
        // SAFETY: a block has the 32 bytes that are read, and the load needs no alignment.
        let halves = unsafe { vld1q_u8_x2(block.as_ptr()) };
        let [low, high] = [halves.0, halves.1].map(|bytes| {
            let is_syntax = vorrq_u8(vceqq_u8(bytes, quote), vceqq_u8(bytes, backslash));
            vandq_u8(vorrq_u8(vcltq_u8(bytes, space), is_syntax), bits)
        });
        // Three pairwise additions gather the bits of eight bytes in one.
        let pairs = vpaddq_u8(low, high);
        let fours = vpaddq_u8(pairs, pairs);
        vgetq_lane_u32::<0>(vreinterpretq_u32_u8(vpaddq_u8(fours, fours)))
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Marks, plain_end};

    fn assert_twins_agree(text: &[u8]) {
        let mut buffer = vec![[0; 4]; 9];
        let marks = Marks::of(text, &mut buffer);
        for at in 0..=text.len() {
            assert_eq!(marks.plain_end(text, at), plain_end(text, at), "from {at} in {text:?}");
        }
    }

    #[test]
    fn every_byte_is_classified_in_every_lane() {
        for (byte, at) in (0..=u8::MAX).flat_map(|byte| (0..33).map(move |at| (byte, at))) {
            let mut text = [b'a'; 33];
            text[at] = byte;
            assert_twins_agree(&text);
        }
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn marks_agree_with_the_scalar_scan(runs in prop::collection::vec((any::<u8>(), 0..130_usize), 0..6)) {
            let text = runs.into_iter().flat_map(|(byte, length)| std::iter::repeat_n(b'a', length).chain([byte % 0x60]));
            let text: Vec<u8> = text.collect();
            assert_twins_agree(&text);
            assert_twins_agree(&text[..text.len() / 2]);
        }
    }
}
