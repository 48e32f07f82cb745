//! Searches DRBD's configuration (drbd.conf(5)) for handlers that need Pacemaker.

use std::collections::{BTreeMap, BTreeSet};

use regex_lite::Regex;

use crate::error::{ImportError, Location};
use crate::host_files::HostFiles;

pub(super) const CONF_PATH: &str = "/etc/drbd.conf";
/// Bounds the includes, and their depth.
const FILES_MAX: usize = 1024;
/// A string, a comment, a punctuation mark or a word.
const TOKEN: &str = r#""(?:[^"\\]|\\.)*"|#.*|[{};]|[^\s{};"]+"#;
const PACEMAKER_PROGRAMS: [&str; 6] =
    ["crm-fence-peer", "crm-unfence-peer", "stonith_admin", "cibadmin", "crm_attribute", "crm_resource"];

/// By the handler's name: its place if it needs Pacemaker.
type Handlers = BTreeMap<String, Option<Location>>;

/// Where a DRBD resource has a handler that needs Pacemaker. `path` is the agent's parameter `drbdconf`, which may be empty.
pub fn drbd_pacemaker_handler(files: &HostFiles, path: &str, resource: &str) -> Option<Location> {
    DrbdConf::read(files, if path.is_empty() { CONF_PATH } else { path }).ok()?.pacemaker_handler(resource)
}

#[derive(Default)]
pub(super) struct DrbdConf {
    common: Handlers,
    resources: BTreeMap<String, Handlers>,
}

struct DrbdReader<'f> {
    files: &'f HostFiles,
    token: Regex,
    conf: DrbdConf,
    /// The words in front of each open brace.
    sections: Vec<Vec<String>>,
    /// A file may be included in several sections.
    included: BTreeSet<(String, Option<Vec<String>>)>,
}

impl DrbdConf {
    pub(super) fn read(files: &HostFiles, path: &str) -> Result<Self, ImportError> {
        let token: Regex = Regex::new(TOKEN).expect("the pattern is valid");
        let mut reader = DrbdReader {
            files,
            token,
            conf: Self::default(),
            sections: Vec::new(),
            included: BTreeSet::new(),
        };
        reader.file(path)?;
        Ok(reader.conf)
    }

    pub(super) fn has_resource(&self, name: &str) -> bool {
        self.resources.contains_key(name)
    }

    /// A resource's own handler replaces that of `common`.
    pub(super) fn pacemaker_handler(&self, resource: &str) -> Option<Location> {
        let mut handlers: Handlers = self.common.clone();
        handlers.extend(self.resources.get(resource).cloned().unwrap_or_default());
        handlers.into_values().flatten().min()
    }
}

impl DrbdReader<'_> {
    fn file(&mut self, path: &str) -> Result<(), ImportError> {
        let file: Location = Location::of_file(path);
        if !self.included.insert((path.to_owned(), self.sections.first().cloned())) {
            return Ok(());
        } else if self.included.len() > FILES_MAX {
            let message: String = format!("DRBD's configuration has more than {FILES_MAX} files");
            return Err(file.error("import.too_large", message, "search them for crm-fence-peer yourself"));
        }
        let text: String = self.files.settings(path)?.unwrap_or_default();
        let mut words: Vec<String> = Vec::new();
        for (line, number) in text.lines().zip(1..) {
            let tokens: Vec<&str> = self.token.find_iter(line).map(|token| token.as_str()).collect();
            for token in tokens.into_iter().filter(|token| !token.starts_with('#')) {
                match token {
                    "{" => self.sections.push(std::mem::take(&mut words)),
                    ";" => self.statement(&std::mem::take(&mut words), &file.at_line(number))?,
                    "}" => {
                        words.clear();
                        self.sections.pop();
                    }
                    word => words.push(word.trim_matches('"').to_owned()),
                }
            }
        }
        Ok(())
    }

    fn statement(&mut self, words: &[String], at: &Location) -> Result<(), ImportError> {
        let is_in = |name: &str| self.sections.iter().any(|head| *head == [name]);
        let [keyword, argument, ..] = words else { return Ok(()) };
        if is_in("skip") {
            return Ok(());
        }
        if keyword == "include" || keyword == "template-file" {
            let directory: &str = at.file.rsplit_once('/').map_or("", |(directory, _)| directory);
            let pattern: String =
                if argument.starts_with('/') { argument.clone() } else { format!("{directory}/{argument}") };
            for path in self.files.matching(&pattern)? {
                self.file(&path)?;
            }
            return Ok(());
        }
        let handlers: &mut Handlers = match self.sections.first().map(Vec::as_slice) {
            Some([section, name]) if section == "resource" => {
                self.conf.resources.entry(name.clone()).or_default()
            }
            _ => &mut self.conf.common,
        };
        if is_in("handlers") {
            handlers.insert(keyword.clone(), needs_pacemaker(argument, self.files).then(|| at.clone()));
        }
        Ok(())
    }
}

/// The command may be a site's wrapper around DRBD's script.
fn needs_pacemaker(command: &str, files: &HostFiles) -> bool {
    let paths = command.split([' ', ';']).filter(|word| word.starts_with('/'));
    let scripts: Vec<String> =
        paths.filter_map(|path| files.text(path)).filter(|text| text.starts_with("#!")).collect();
    let code =
        scripts.iter().flat_map(|text| text.lines()).filter(|line| !line.trim_start().starts_with('#'));
    code.chain([command]).any(|line| PACEMAKER_PROGRAMS.iter().any(|program| line.contains(program)))
}
