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
    /// Several devices use this line.
    is_shared: bool,
}

pub(super) struct InterruptTable {
    /// The online CPUs that are not reserved.
    cpus: Vec<u32>,
    lines: Vec<Line>,
}

impl InterruptTable {
    pub(super) fn read() -> Self {
        let mut table = Self::parse(&fs::read_to_string("/proc/interrupts").unwrap_or_default());
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let reserved = ["isolated", "nohz_full"].map(|name| read(&format!("/sys/devices/system/cpu/{name}")));
        let usual: String = read("/proc/irq/default_smp_affinity");
        // A reserved CPU is quiet because a program has it for itself.
        table.retain_cpus(|cpu| {
            !reserved.iter().any(|list| is_listed(list, cpu)) && (usual.is_empty() || is_in_mask(&usual, cpu))
        });
        table
    }

    fn retain_cpus(&mut self, is_kept: impl Fn(u32) -> bool) {
        for column in (0..self.cpus.len()).rev() {
            if !is_kept(self.cpus[column]) {
                self.cpus.remove(column);
                for line in &mut self.lines {
                    line.counts.remove(column);
                }
            }
        }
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
                is_shared: words.iter().any(|word| word.ends_with(',')),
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

    /// The interrupts of a NIC that serve no other device, and no other port of its card.
    pub(super) fn exclusive_to(&self, interface: &str, ifindex: u32) -> BTreeSet<u32> {
        let ports =
            device_directory(interface, ifindex).and_then(|it| fs::read_dir(it.join("device/net")).ok());
        if ports.is_some_and(|ports| ports.count() > 1) {
            return BTreeSet::new();
        }
        let mut numbers: BTreeSet<u32> = numbers_of(interface, ifindex);
        numbers.retain(|number| !self.lines.iter().any(|line| line.number == *number && line.is_shared));
        numbers
    }

    /// The CPU of the busiest of these interrupts that may run on only one.
    pub(super) fn pinned_cpu(&self, own: &BTreeSet<u32>) -> Option<u32> {
        let pinned = self.lines.iter().filter(|line| own.contains(&line.number)).filter_map(|line| {
            let cpu: u32 = fs::read_to_string(affinity_file(line.number)).ok()?.trim().parse().ok()?;
            Some((line.counts.iter().sum::<u64>(), cpu))
        });
        pinned.max().map(|(_, cpu)| cpu)
    }

    /// Of the CPUs that are least often in `taken`, the one that other devices interrupt least. None if there is no choice.
    pub(super) fn quietest_cpu(&self, own: &BTreeSet<u32>, taken: &[u32]) -> Option<u32> {
        let links_on = |column: usize| taken.iter().filter(|cpu| **cpu == self.cpus[column]).count();
        let best = (0..self.cpus.len()).min_by_key(|column| (links_on(*column), self.load(*column, own)));
        best.filter(|_| self.cpus.len() > 1).map(|column| self.cpus[column])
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

/// Whether a mask such as `ff,00000003` has a CPU.
fn is_in_mask(mask: &str, cpu: u32) -> bool {
    let mut digits = mask.chars().rev().filter_map(|digit| digit.to_digit(16));
    digits.nth(cpu as usize / 4).is_some_and(|digit| digit >> (cpu % 4) & 1 == 1)
}

pub(super) fn affinity_file(number: u32) -> String {
    format!("/proc/irq/{number}/smp_affinity_list")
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
        assert_eq!(
            (table.quietest_cpu(&own, &[]), table.busiest(&BTreeSet::new(), |_| None)),
            (Some(2), None)
        );
    }

    #[test]
    fn each_link_gets_its_own_cpu_while_there_is_one() {
        let (table, own) = (InterruptTable::parse(TABLE), BTreeSet::from([30, 31]));
        let chosen = [&[2][..], &[0], &[0, 2]].map(|taken| table.quietest_cpu(&own, taken));
        assert_eq!(chosen, [Some(0), Some(2), Some(2)]);
    }

    #[test]
    fn a_cpu_outside_the_default_affinity_is_not_chosen() {
        let mut table = InterruptTable::parse("CPU0 CPU1 CPU33\n 9: 70 60 0 IO-APIC 9-fasteoi usb1, eth0\n");
        assert_eq!(table.quietest_cpu(&BTreeSet::new(), &[]), Some(33));
        assert!(table.lines[0].is_shared && is_in_mask("02,00000000\n", 33));
        table.retain_cpus(|cpu| is_in_mask("00,00000003\n", cpu));
        assert_eq!(table.quietest_cpu(&BTreeSet::new(), &[]), Some(1));
    }

    #[test]
    fn lists_of_cpus_have_ranges() {
        assert_eq!([0, 1, 5].map(|cpu| is_listed("1,4-7\n", cpu)), [false, true, true]);
        assert!(!is_listed("\n", 0));
    }
}
