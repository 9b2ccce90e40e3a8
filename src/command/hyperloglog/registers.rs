//! The registers of a sketch, apart from their encodings.

/// The bits of a hash that choose a register.
pub(super) const INDEX_BITS: u32 = 14;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// The values of all registers.
pub(super) type Registers = [u8; REGISTERS];

/// The indexes and values of the registers above zero. Few of a sparse sketch are, so runs of zeros are skipped.
pub(super) fn above_zero(registers: &Registers) -> impl Iterator<Item = (usize, u8)> {
    const RUN: usize = 64;
    let runs = registers.as_chunks::<RUN>().0.iter().enumerate().filter(|(_, run)| **run != [0; RUN]);
    runs.flat_map(|(number, run)| (number * RUN..).zip(run.iter().copied())).filter(|(_, value)| *value > 0)
}
