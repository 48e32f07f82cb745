//! The ordinary mistakes of an administrator, and the clusters in which they are made.

use ringbeat_lab::bench::failover::series::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    TakenPort,
    PackageCopy,
    MissingProgram,
    MissingAccount,
    Ipv6Off,
    ServiceFirewall,
    IngressQdisc,
    FullDisk,
    ClusterFirewall,
    DroppingQdisc,
    MissingInterpreter,
    ProgramForRootOnly,
    MissingDirectory,
    InterfaceDown,
    RingPortOneWay,
    RingPortOfOneLink,
}

impl Mistake {
    const ALL: [Self; 16] = [
        Self::TakenPort,
        Self::PackageCopy,
        Self::MissingProgram,
        Self::MissingAccount,
        Self::Ipv6Off,
        Self::ServiceFirewall,
        Self::IngressQdisc,
        Self::FullDisk,
        Self::ClusterFirewall,
        Self::DroppingQdisc,
        Self::MissingInterpreter,
        Self::ProgramForRootOnly,
        Self::MissingDirectory,
        Self::InterfaceDown,
        Self::RingPortOneWay,
        Self::RingPortOfOneLink,
    ];

    /// The shell's line that makes it. A full disk has none.
    pub(super) const fn script(self) -> &'static str {
        match self {
            Self::TakenPort => {
                "setsid -f python3 -Sc 'import socket, time; port = socket.create_server((\"127.0.0.1\", 8080)); time.sleep(999)' >/dev/null 2>&1; until ss -Hltn | grep -q :8080; do sleep 0.05; done"
            }
            Self::PackageCopy => {
                "setsid -f /run/app/server package 1 >/dev/null 2>&1; until ss -Hltn | grep -q :8080; do sleep 0.05; done"
            }
            Self::MissingProgram => "rm /run/app/server",
            Self::MissingAccount => {
                "grep -v ^daemon: /etc/passwd >/run/passwd; mount --bind /run/passwd /etc/passwd"
            }
            Self::Ipv6Off => "echo 1 >/proc/sys/net/ipv6/conf/svc0/disable_ipv6",
            Self::ServiceFirewall => {
                "nft 'table inet mistake { chain input { type filter hook input priority 0; iifname svc0 tcp dport 8080 drop; }; }'"
            }
            Self::ClusterFirewall => {
                "nft 'table inet mistake { chain input { type filter hook input priority 0; meta l4proto udp drop; }; }'"
            }
            // The token goes to the next node, so the frames that come from there are not missed.
            Self::RingPortOneWay => {
                "next=$(($(hostname | tr -d n) % 3 + 1)); nft \"table inet mistake { chain input { type filter hook input priority 0; ip saddr { 10.77.0.$next, 10.77.1.$next } udp dport { 5421, 5422 } drop; }; }\""
            }
            Self::RingPortOfOneLink => {
                "nft 'table inet mistake { chain input { type filter hook input priority 0; udp dport 5422 drop; }; }'"
            }
            Self::IngressQdisc => "tc qdisc add dev svc0 ingress",
            Self::DroppingQdisc => "tc qdisc add dev svc0 root pfifo limit 0",
            Self::MissingInterpreter => "sed -i 1s/python3/python2.1/ /run/app/server",
            Self::ProgramForRootOnly => "chmod 700 /run/app/server",
            Self::MissingDirectory => "rmdir /run/app/data",
            Self::InterfaceDown => "ip link set svc0 down",
            Self::FullDisk => "",
        }
    }

    /// For one that rules out OK although it may cost no service: the words with which `mon` has to say so.
    pub(super) const fn warning(self) -> Option<&'static str> {
        match self {
            Self::FullDisk => Some("disk full"),
            Self::RingPortOneWay | Self::RingPortOfOneLink => Some("ring's port"),
            _ => None,
        }
    }

    /// For one that docs/reference/health.md lists as beyond any check: the words with which `doctor` has to say so.
    pub(super) const fn untested(self) -> Option<&'static str> {
        match self {
            Self::ServiceFirewall | Self::DroppingQdisc => {
                Some("untested: whether each node's firewall and traffic control")
            }
            _ => None,
        }
    }
}

/// n1 is the holder, and n2 its successor.
#[derive(Debug)]
pub(super) struct MistakeCase {
    pub(super) mistake: Mistake,
    pub(super) node: &'static str,
    /// The node on which the commands are run.
    pub(super) asker: &'static str,
    pub(super) lacks_tcx: bool,
    /// n3 may run the service too.
    has_spare: bool,
    has_check: bool,
    bind_tries: u64,
}

impl MistakeCase {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random(seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mistake: Mistake = Mistake::ALL[seed as usize % Mistake::ALL.len()];
        let needs_standby: bool =
            matches!(mistake, Mistake::TakenPort | Mistake::PackageCopy | Mistake::IngressQdisc);
        // The first round has each mistake where it hurts most.
        let is_first_round: bool = seed < Mistake::ALL.len() as u64;
        let node: &str = match random.below(5) {
            0 if !is_first_round && !needs_standby => "n1",
            1 if !is_first_round => "n3",
            _ => "n2",
        };
        Self {
            mistake,
            node,
            asker: ["n1", "n2", "n3"][random.below(3) as usize],
            lacks_tcx: mistake == Mistake::IngressQdisc && (is_first_round || random.below(3) > 0),
            has_spare: random.below(3) == 0,
            has_check: random.below(2) == 0,
            bind_tries: 1 + random.below(5),
        }
    }

    pub(super) fn configuration(&self) -> String {
        let check: &str = if self.has_check { "check = 'tcp:127.0.0.1:8080'" } else { "" };
        let spare: &str = if self.has_spare { "1" } else { "'-INFINITY'" };
        format!(
            "cluster.stonith_enabled = false
            group = [{{ name = 'web', members = ['ip', 'ip6', 'app'] }}]
            location = [
                {{ name = 'first', resource = 'web', node = 'n1', score = 30 }},
                {{ name = 'second', resource = 'web', node = 'n2', score = 20 }},
                {{ name = 'spare', resource = 'web', node = 'n3', score = {spare} }},
            ]
            [[resource]]
            name = 'ip'
            kind = 'address'
            parameters = {{ address = '10.78.0.100/24', interface = 'svc0' }}
            [[resource]]
            name = 'ip6'
            kind = 'address'
            parameters = {{ address = 'fd78::100/64', interface = 'svc0' }}
            [[resource]]
            name = 'app'
            kind = 'service'
            [resource.parameters]
            command = ['/run/app/server', 'cluster', '{}']
            user = 'daemon'
            directory = '/run/app/data'
            {check}",
            self.bind_tries
        )
    }
}
