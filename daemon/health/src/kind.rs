//! The columns of the table of faults.

use ringbeat_control::{HealthLevel, Problem};

use crate::FaultKind;

/// How serious a fault is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultLevel {
    /// `doctor` shows it, and `mon -1` stays OK. What the user has chosen is a notice at most.
    Notice,
    /// Redundancy is reduced, or a change is in progress.
    Warning,
    /// A service is down, or the cluster cannot recover from a failure.
    Critical,
}

impl FaultLevel {
    /// Its word in the manual, the metrics and the health report.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// A word of a later release counts as a warning.
    pub(crate) fn named(word: &str) -> Self {
        [Self::Notice, Self::Critical].into_iter().find(|level| level.name() == word).unwrap_or(Self::Warning)
    }

    pub(crate) const fn severity(self) -> HealthLevel {
        match self {
            Self::Notice => HealthLevel::Ok,
            Self::Warning => HealthLevel::Warning,
            Self::Critical => HealthLevel::Critical,
        }
    }
}

/// Which nodes can see a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultScope {
    /// One node observes it, and its health report carries it to all members.
    Host,
    /// Each node finds it in its own view of the cluster.
    View,
    /// It follows from the resources and the cluster configuration. A witness has neither, and asks another member.
    Resources,
}

/// One kind of fault.
///
/// Its texts can have the placeholders `{subject}`, `{detail}`, `{link}` and `{node}`. `{path}` is the node and the subject, in the
/// same order from both ends.
#[derive(Clone, Copy, Debug)]
pub struct FaultRow {
    /// Its stable name.
    pub name: &'static str,
    /// The name, unless an earlier release has shown it under a wider one.
    pub code: &'static str,
    /// How serious it is.
    pub level: FaultLevel,
    /// Which nodes can see it.
    pub scope: FaultScope,
    /// Its heading in `doctor`.
    pub check: &'static str,
    /// Its node shows it at once, and logs and reports it after so many seconds.
    pub delay_s: u64,
    /// What is shown.
    pub sentence: &'static str,
    /// If it has one, the faults with the same sentence are listed on one line, each by this text.
    pub item: Option<&'static str>,
    /// For the manual, in Markdown.
    pub meaning: &'static str,
    /// What to do.
    pub advice: &'static str,
}

impl FaultKind {
    /// None for a name of a later release.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.row().name == name)
    }

    /// The kind of a problem in a snapshot. Release 0.5.0 gives only its code.
    pub fn of(problem: &Problem) -> Self {
        Self::named(&problem.kind).or_else(|| Self::named(&problem.code)).unwrap_or(Self::DaemonWarning)
    }
}

/// Makes the enum and its rows. A row reads:
///
/// ```text
/// Variant = "name" [as "code"], level, scope, "check" [, after seconds];
///     "sentence" [: "item"], "meaning", "advice";
/// ```
macro_rules! fault_table {
    ($($kind:ident = $name:literal $(as $code:literal)?, $level:ident, $scope:ident, $check:literal $(, after $delay:literal)?;
       $sentence:literal $(: $item:literal)?, $meaning:literal, $advice:literal;)*) => {
        /// What can be wrong with a node or a cluster.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FaultKind {
            $(#[doc = $meaning] $kind,)*
        }

        impl FaultKind {
            /// In the order of the table.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// Its row of the table.
            pub const fn row(self) -> &'static $crate::FaultRow {
                match self {
                    $(Self::$kind => &$crate::FaultRow {
                        name: $name,
                        code: [$($code,)? $name][0],
                        level: $crate::FaultLevel::$level,
                        scope: $crate::FaultScope::$scope,
                        check: $check,
                        delay_s: [$($delay,)? 0][0],
                        sentence: $sentence,
                        item: [$(Some($item),)? None][0],
                        meaning: $meaning,
                        advice: $advice,
                    },)*
                }
            }
        }
    };
}
pub(crate) use fault_table;
