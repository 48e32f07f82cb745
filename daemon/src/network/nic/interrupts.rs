//! Which CPU handles a NIC's interrupts, and which CPU other devices disturb least.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use ringbeat_admin::ports::Interrupt;

/// A CPU is crowded if other devices have interrupted it so many times as often as the quietest CPU, and this often at least.
const CROWDED_FACTOR: u64 = 10;
const CROWDED_COUNT: u64 = 1_000_000;

/// One numbered line of /proc/interrupts.
struct Line {
    number: u32,
    /// Since the boot, in the order of [`InterruptTable::cpus`].
    counts: Vec<u64>,
    name: String,
}

pub(super) struct InterruptTable {
    /// The online CPUs.
    cpus: Vec<u32>,
    lines: Vec<Line>,
}

impl InterruptTable {
    pub(super) fn read() -> Self {
        let mut table = Self::parse(&fs::read_to_string("/proc/interrupts").unwrap_or_default());
        // An isolated CPU is quiet because a program has it for itself.
        let isolated: String = fs::read_to_string("/sys/devices/system/cpu/isolated").unwrap_or_default();
        for column in (0..table.cpus.len())
            .rev()
            .filter(|column| is_listed(&isolated, table.cpus[*column]))
            .collect::<Vec<usize>>()
        {
            table.cpus.remove(column);
            for line in &mut table.lines {
                line.counts.remove(column);
            }
        }
        table
    }

    fn parse(text: &str) -> Self {
        let mut lines = text.lines();
        let header = lines.next().unwrap_or_default().split_whitespace();
        let cpus: Vec<u32> = header.filter_map(|word| word.strip_prefix("CPU")?.parse().ok()).collect();
        let parse_line = |line: &str| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let counts = words.get(1..=cpus.len())?.iter().map(|count| count.parse().ok());
            Some(Line {
                number: words.first()?.strip_suffix(':')?.parse().ok()?,
                counts: counts.collect::<Option<_>>()?,
                name: (*words.last()?).to_owned(),
            })
        };
        Self { lines: lines.filter_map(parse_line).collect(), cpus }
    }

    /// The interrupt of a NIC that has fired most. On a dedicated NIC it is that of the heartbeats.
    pub(super) fn busiest_of(&self, interface: &str, ifindex: u32) -> Option<Interrupt> {
        let effective = |number: u32| {
            let list: String =
                fs::read_to_string(format!("/proc/irq/{number}/effective_affinity_list")).ok()?;
            list.trim().parse().ok()
        };
        self.busiest(&numbers_of(interface, ifindex), effective)
    }

    fn busiest(&self, own: &BTreeSet<u32>, effective_cpu: impl Fn(u32) -> Option<u32>) -> Option<Interrupt> {
        let lines = self.lines.iter().filter(|line| own.contains(&line.number));
        let line: &Line = lines.max_by_key(|line| line.counts.iter().sum::<u64>())?;
        let most_used =
            || (0..self.cpus.len()).max_by_key(|column| line.counts[*column]).map(|column| self.cpus[column]);
        let cpu: u32 = effective_cpu(line.number).or_else(most_used)?;
        let mut interrupt = Interrupt { number: line.number, cpu, ..Interrupt::default() };
        let Some(column) = self.cpus.iter().position(|online| *online == cpu) else { return Some(interrupt) };
        let quietest: usize = self.quietest_column(own)?;
        let (load, least) = (self.load(column, own), self.load(quietest, own));
        let is_crowded: bool = load >= CROWDED_COUNT && load / CROWDED_FACTOR > least;
        interrupt.quieter_cpu = is_crowded.then_some(self.cpus[quietest]);
        let others = self.lines.iter().filter(|line| !own.contains(&line.number));
        interrupt.neighbour =
            others.max_by_key(|line| line.counts[column]).map(|line| line.name.clone()).unwrap_or_default();
        Some(interrupt)
    }

    /// The CPU that other devices interrupt least; none if there is no choice.
    pub(super) fn quietest_cpu(&self, own: &BTreeSet<u32>) -> Option<u32> {
        self.quietest_column(own).filter(|_| self.cpus.len() > 1).map(|column| self.cpus[column])
    }

    fn quietest_column(&self, own: &BTreeSet<u32>) -> Option<usize> {
        (0..self.cpus.len()).min_by_key(|column| self.load(*column, own))
    }

    fn load(&self, column: usize, own: &BTreeSet<u32>) -> u64 {
        self.lines.iter().filter(|line| !own.contains(&line.number)).map(|line| line.counts[column]).sum()
    }
}

/// Whether a list such as `1,4-7` has a CPU.
fn is_listed(list: &str, cpu: u32) -> bool {
    list.trim().split(',').any(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        matches!((first.parse::<u32>(), last.parse::<u32>()), (Ok(first), Ok(last)) if (first..=last).contains(&cpu))
    })
}

/// An interface's directory in sysfs, unless that shows another network namespace.
pub(super) fn device_directory(interface: &str, ifindex: u32) -> Option<PathBuf> {
    let directory: PathBuf = Path::new("/sys/class/net").join(interface);
    (fs::read_to_string(directory.join("ifindex")).ok()?.trim().parse() == Ok(ifindex)).then_some(directory)
}

/// The interrupts of a NIC. Those of a virtio device belong to the PCI device above it.
pub(super) fn numbers_of(interface: &str, ifindex: u32) -> BTreeSet<u32> {
    let Some(device) = device_directory(interface, ifindex).map(|directory| directory.join("device")) else {
        return BTreeSet::new();
    };
    let is_virtio: bool = fs::read_link(device.join("subsystem")).is_ok_and(|bus| bus.ends_with("virtio"));
    let device: PathBuf = if is_virtio { device.join("..") } else { device };
    match fs::read_dir(device.join("msi_irqs")) {
        Ok(entries) => {
            entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
        }
        Err(_) => {
            let number =
                fs::read_to_string(device.join("irq")).ok().and_then(|text| text.trim().parse().ok());
            number.into_iter().filter(|number| *number != 0).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "      CPU0     CPU2\n 24:  90000000     3000  PCI-MSI 1-edge  eth0-rx-0\n 30:  500  0  PCI-MSI 2-edge  hb0-tx-0\n \
        31:  70000  0  PCI-MSI 3-edge  hb0-rx-0\nLOC:  5  999999999  Local timer interrupts\nERR:  0\n";

    #[test]
    fn a_crowded_cpu_is_named_with_a_quieter_one() {
        let (table, own) = (InterruptTable::parse(TABLE), BTreeSet::from([30, 31]));
        let crowded =
            Interrupt { number: 31, cpu: 0, quieter_cpu: Some(2), neighbour: "eth0-rx-0".to_owned() };
        assert_eq!(table.busiest(&own, |_| None), Some(crowded));
        assert_eq!(table.busiest(&own, |_| Some(2)).unwrap().quieter_cpu, None);
        assert_eq!((table.quietest_cpu(&own), table.busiest(&BTreeSet::new(), |_| None)), (Some(2), None));
    }

    #[test]
    fn lists_of_cpus_have_ranges() {
        assert_eq!([0, 1, 5].map(|cpu| is_listed("1,4-7\n", cpu)), [false, true, true]);
        assert!(!is_listed("\n", 0));
    }
}
