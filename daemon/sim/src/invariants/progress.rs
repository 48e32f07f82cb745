//! Once nothing goes wrong any more, all nodes are in one view whose ring turns, and nothing waits to be delivered, within a
//! bound that each simulation names.

/// After the last token of a history may still be on its way, or be sent anew: what is safe waits for it.
const SETTLED_NS: u64 = 60_000_000;

/// How a history comes to its end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    since_ns: u64,
    bound_ns: u64,
    /// Since when nobody has had to wait for anything.
    together_ns: Option<u64>,
}

/// Where it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    OnTheWay,
    /// It took so long.
    Settled {
        took_ns: u64,
    },
    Broken(String),
}

impl Progress {
    /// Nothing goes wrong from here on.
    pub(crate) const fn new(now_ns: u64, bound_ns: u64) -> Self {
        Self { since_ns: now_ns, bound_ns, together_ns: None }
    }

    /// Looks once more; `apart` says who waits for what, if anybody does.
    pub(crate) fn look(&mut self, now_ns: u64, apart: Option<String>) -> Standing {
        let passed_ns = now_ns - self.since_ns;
        match apart {
            Some(apart) if passed_ns >= self.bound_ns => {
                Standing::Broken(format!("{apart}, {} ms after the last fault", passed_ns / 1_000_000))
            }
            Some(_) => {
                self.together_ns = None;
                Standing::OnTheWay
            }
            None => {
                let together_ns = *self.together_ns.get_or_insert(now_ns);
                if now_ns < together_ns + SETTLED_NS {
                    return Standing::OnTheWay;
                }
                Standing::Settled { took_ns: together_ns - self.since_ns }
            }
        }
    }
}
