//! Finds the program's recorder.

/// The address of the recorder. `None` if no recorder is installed.
pub(super) fn listener() -> Option<usize> {
    metrics::with_recorder(|recorder| address(recorder))
}

/// The crate `metrics` doesn't say whether a recorder is set. Without one it calls its own, which does nothing: a
/// value of size zero at the address of a `static`. A program's recorder of size zero is boxed, so its address is its
/// alignment. If a later version of `metrics` changes this, pushonce counts without a recorder too, which is harmless.
fn address<R: ?Sized>(recorder: &R) -> Option<usize> {
    let address = std::ptr::from_ref(recorder).addr();
    let is_silent = size_of_val(recorder) == 0 && address != align_of_val(recorder);
    (!is_silent).then_some(address)
}
