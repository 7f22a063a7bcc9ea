//! Memory that nothing was written to yet, as the place to decrypt to.
#![allow(unsafe_code)]

use std::mem::MaybeUninit;

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};
use aws_lc_rs::error::Unspecified;
use tokio::io::ReadBuf;

/// Decrypts `sealed` to the beginning of what is unfilled of `buffer`, and leaves it unfilled. To write zeros there first takes
/// as long as the copy that this spares: the cipher waits for that memory while it computes, and they would not.
///
/// # Errors
/// The tag is wrong, or there is not so much room.
pub(super) fn open_into<'b>(
    (cipher, nonce): (&LessSafeKey, Nonce),
    (header, sealed, tag): (&[u8], &[u8], &[u8]),
    buffer: &'b mut ReadBuf<'_>,
) -> Result<&'b [u8], Unspecified> {
    // SAFETY: nothing but bytes is written there, so what was initialised stays so.
    let place = unsafe { buffer.unfilled_mut() }.get_mut(..sealed.len()).ok_or(Unspecified)?;
    // SAFETY: the layout is the same, and nothing reads it before it is written: the one function that gets it only hands its address to
    // EVP_AEAD_CTX_open_gather (aws-lc-rs 1.19; to be looked at with a new version). So tokio hands such a buffer to read(2).
    let place = unsafe { &mut *(std::ptr::from_mut::<[MaybeUninit<u8>]>(place) as *mut [u8]) };
    cipher.open_separate_gather(nonce, Aad::from(header), sealed, tag, place)?;
    // SAFETY: it has succeeded, and so written all of them.
    unsafe { buffer.assume_init(sealed.len()) };
    Ok(buffer.initialize_unfilled_to(sealed.len()))
}
