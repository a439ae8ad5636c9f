//! The platforms for which packages are made.

use std::env::consts::{ARCH, OS};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::arguments::unknown_name;

/// An operating system and a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) triple: &'static str,
    /// `linux` or `macos`.
    pub(super) os: &'static str,
    /// The processor as Debian and OCI name it.
    pub(super) architecture: &'static str,
    /// The processor's number in the header of a program: ELF's `e_machine`, or the low byte of Mach-O's `cputype`.
    machine: u8,
}

pub(super) const TARGETS: [Target; 3] = [
    Target { triple: "x86_64-unknown-linux-gnu", os: "linux", architecture: "amd64", machine: 62 },
    Target {
        triple: "aarch64-unknown-linux-gnu",
        os: "linux",
        architecture: "arm64",
        machine: 183,
    },
    Target { triple: "aarch64-apple-darwin", os: "macos", architecture: "arm64", machine: 12 },
];

impl Target {
    pub(super) fn parse(triple: &str) -> Result<Self> {
        let found = TARGETS.into_iter().find(|target| target.triple == triple);
        found.ok_or_else(|| unknown_name(triple, &TARGETS.map(|target| target.triple)))
    }

    /// Returns the platform of this machine.
    pub(super) fn host() -> Result<Self> {
        let found = TARGETS.into_iter().find(|target| target.is_host());
        found.with_context(|| format!("packages cannot be made on {OS} with {ARCH}"))
    }

    pub(super) fn is_host(self) -> bool {
        self.os == OS && self.processor() == ARCH
    }

    pub(super) fn is_linux(self) -> bool {
        self.os == "linux"
    }

    /// Returns the processor as Rust and RPM name it.
    pub(super) fn processor(self) -> &'static str {
        self.triple.split('-').next().unwrap_or_default()
    }

    /// Fails unless the file is a program for this platform.
    pub(super) fn verify(self, binary: &Path) -> Result<()> {
        let name = binary.display();
        match Self::of_program(binary)? {
            Some(found) if found == self => Ok(()),
            Some(found) => {
                bail!("{name} is not a program for {}; pass --target {}", self.triple, found.triple)
            }
            None => bail!("{name} is not a program for {}", self.triple),
        }
    }

    /// Returns the platform of a program, or `None` if the file is not a program for one of them.
    pub(super) fn of_program(binary: &Path) -> Result<Option<Self>> {
        let mut header = Vec::new();
        File::open(binary)
            .and_then(|file| file.take(20).read_to_end(&mut header))
            .with_context(|| format!("reading {}", binary.display()))?;
        Ok(Self::from_header(&header))
    }

    fn from_header(header: &[u8]) -> Option<Self> {
        let found = match *header {
            [0x7f, b'E', b'L', b'F', .., machine, 0] => ("linux", machine),
            [0xcf, 0xfa, 0xed, 0xfe, machine, ..] => ("macos", machine),
            _ => return None,
        };
        TARGETS.into_iter().find(|target| (target.os, target.machine) == found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_accepted_only_for_its_own_platform() {
        let program = std::env::current_exe().unwrap();
        for target in TARGETS {
            assert_eq!(target.verify(&program).is_ok(), target.is_host(), "{target:?}");
        }
    }

    #[test]
    fn headers_of_foreign_programs_are_recognized() {
        let triple = |header: &[u8]| Target::from_header(header).map(|target| target.triple);
        let elf = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x03\0\xb7\0";
        assert_eq!(triple(elf), Some("aarch64-unknown-linux-gnu"));
        assert_eq!(triple(b"\xcf\xfa\xed\xfe\x0c\0\0\x01"), Some("aarch64-apple-darwin"));
        assert_eq!(triple(b"#!/bin/sh\n"), None);
    }
}
