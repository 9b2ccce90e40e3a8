//! How each core has spent its time, according to `/proc/stat`.
//!
//! Invariant: the times belong to the number that the kernel gives a core. The file has no line for a core that is
//! offline, and `procfs-core` drops the numbers, so that library cannot read it.

/// The times of one core since the machine started, in clock ticks.
pub(crate) struct Ticks {
    /// The time in which the core ran programs.
    pub(crate) busy: u64,
    pub(crate) idle: u64,
    /// The time that the hypervisor gave to others.
    pub(crate) stolen: u64,
}

/// The number and the times of each core. The text may be cut after the lines of the cores. Nothing is allocated.
pub(crate) fn parse(stat: &str) -> impl Iterator<Item = (usize, Ticks)> {
    stat.lines().map_while(|line| line.strip_prefix("cpu")).filter_map(|line| {
        let mut fields = line.split(' ');
        // The line of all cores has no number.
        let core: usize = fields.next()?.parse().ok()?;
        let [user, nice, system, idle, waiting, _, _, stolen] =
            std::array::from_fn(|_| fields.next()?.parse::<u64>().ok());
        Some((core, Ticks { busy: user? + nice? + system?, idle: idle? + waiting?, stolen: stolen? }))
    })
}
