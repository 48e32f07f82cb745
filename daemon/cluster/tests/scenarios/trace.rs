//! What is written down: one line for each thing that matters, and one for many of the same.

/// So long without a line, and the next one says how long it was, in ns.
const PAUSE_NS: u64 = 1_000_000;

/// What somebody is told: a verb, for one and for many, and what it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    pub(crate) verb: [String; 2],
    pub(crate) what: String,
}

/// The lines of one command.
#[derive(Default)]
pub(crate) struct Trace {
    lines: Vec<String>,
    /// Who was told what, since the last line.
    told: Vec<(String, Vec<Told>)>,
    /// The last token; one that says the same is only a step on its way.
    token: String,
    way: Vec<String>,
    /// Repetitions that were written down once, and how many there were since.
    again: Vec<String>,
    repeated: u32,
    last_ns: u64,
    is_off: bool,
}

impl Trace {
    /// Nothing is written down until it is on again.
    pub(crate) fn off(&mut self, is_off: bool) {
        self.flush();
        self.is_off = is_off;
    }

    /// A line of its own.
    pub(crate) fn line(&mut self, now_ns: u64, who: &str, text: &str) {
        self.flush();
        self.token.clear();
        self.put(now_ns, who, text);
    }

    /// Somebody is told something, and others perhaps the same at the same time.
    pub(crate) fn told(&mut self, now_ns: u64, who: &str, told: Told) {
        if !self.way.is_empty() || self.repeated > 0 {
            self.flush();
        }
        self.pause(now_ns);
        match self.told.last_mut().filter(|(last, _)| last == who) {
            Some((_, all)) => all.push(told),
            None => self.told.push((who.to_owned(), vec![told])),
        }
    }

    /// A token goes on.
    pub(crate) fn token(&mut self, now_ns: u64, hop: [&str; 2], text: &str) {
        if text == self.token && self.way.last().is_none_or(|last| last == hop[0]) {
            if self.way.is_empty() {
                self.flush();
                self.way.push(hop[0].to_owned());
            }
            self.way.push(hop[1].to_owned());
            self.last_ns = now_ns;
            return;
        }
        self.line(now_ns, &hop.join(" > "), text);
        text.clone_into(&mut self.token);
    }

    /// Something is sent again, for the first time or once more.
    pub(crate) fn again(&mut self, now_ns: u64, hop: [&str; 2], text: &str) {
        let line = format!("{} {text}", hop.join(" > "));
        if self.again.contains(&line) {
            self.repeated += 1;
            self.last_ns = now_ns;
            return;
        }
        self.line(now_ns, &hop.join(" > "), &format!("{text}, again"));
        self.again.push(line);
    }

    /// The command is over: what there is to read. The token may rest where it came last.
    pub(crate) fn end(&mut self, rests: bool) -> Vec<String> {
        if rests && let Some(last) = self.way.last().cloned() {
            self.way.clear();
            self.put(self.last_ns, &last, "holds the token, as nothing is new");
        }
        self.flush();
        self.again.clear();
        self.token.clear();
        std::mem::take(&mut self.lines)
    }

    fn flush(&mut self) {
        if std::mem::take(&mut self.repeated) > 0 {
            self.put(self.last_ns, "", "and so on");
        }
        let told = std::mem::take(&mut self.told);
        for alike in told.chunk_by(|(_, one), (_, other)| one == other) {
            let names: Vec<&str> = alike.iter().map(|(who, _)| who.as_str()).collect();
            // What has the same verb is one sentence.
            for same in alike[0].1.chunk_by(|one, other| one.verb == other.verb) {
                let whats: Vec<&str> = same.iter().map(|told| told.what.as_str()).collect();
                let verb = &same[0].verb[usize::from(names.len() > 1)];
                let text = format!("{verb} {}", whats.join(" "));
                self.put(self.last_ns, &names.join(", "), text.trim_end());
            }
        }
        if !self.way.is_empty() {
            let way = std::mem::take(&mut self.way).join(" > ");
            self.put(self.last_ns, "token", &way);
        }
    }

    fn pause(&mut self, now_ns: u64) {
        if now_ns >= self.last_ns + PAUSE_NS && self.last_ns != 0 && !self.is_off {
            self.lines.push(format!("  ({:.1} ms later)", (now_ns - self.last_ns) as f64 / 1e6));
        }
        self.last_ns = now_ns;
    }

    fn put(&mut self, now_ns: u64, who: &str, text: &str) {
        self.pause(now_ns);
        if !self.is_off {
            self.lines.push(format!("  {who:<10} {text}"));
        }
    }
}
