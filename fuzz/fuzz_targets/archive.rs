//! A snapshot archive as it comes from a client: gzip, tar, metadata, hashes.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut state = BoundedSink(1 << 20);
    // Formatting the error must not panic either.
    if let Err(error) = wire::archive::unpack(bytes, &mut state) {
        let _ = error.to_string();
    }
});

/// A sink that fails after a number of bytes. A small input can expand to gigabytes, which only
/// slows the fuzzer.
struct BoundedSink(usize);

impl std::io::Write for BoundedSink {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(std::io::ErrorKind::FileTooLarge)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
