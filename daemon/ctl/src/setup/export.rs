//! `--output DIR`: writes the configuration and key on this machine, for the user to distribute.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use ringbeat_config::{AuthKey, KeyError};

use super::error::{ErrorKind, SetupError};
use super::existing::config_conflict;
use super::plan::SetupPlan;
use super::survey::ExistingConfig;
use crate::failure::Failure;

const CONFIG_NAME: &str = "ringbeat.toml";
const KEY_NAME: &str = "authkey";

/// Adds the missing files to the plan. Refuses a directory that holds another configuration.
pub(super) fn prepare(
    directory: &Path,
    wanted: &ExistingConfig,
    plan: &mut SetupPlan,
) -> Result<(), Failure> {
    let (config, key) = (directory.join(CONFIG_NAME), directory.join(KEY_NAME));
    let found = match fs::read(&config) {
        Ok(contents) => ExistingConfig::parse(Some(&contents)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => ExistingConfig::Missing,
        Err(error) => return Err(file_error("read", &config, &error)),
    };
    if let Some(reason) = config_conflict(&found, wanted) {
        let message = format!("{} {reason}", config.display());
        return Err(
            SetupError::new(ErrorKind::Exists, message, "name another directory with --output").into()
        );
    }
    match AuthKey::load(&key) {
        Ok(_) => plan.key_from = Some(key.display().to_string()),
        Err(KeyError::Missing { .. }) => plan.files.push(key),
        Err(error) => return Err(error.into()),
    }
    if found != *wanted {
        plan.files.push(config);
    }
    Ok(())
}

/// Writes the files that [`prepare`] has listed.
pub(super) fn write(directory: &Path, plan: &SetupPlan) -> Result<(), Failure> {
    fs::create_dir_all(directory).map_err(|error| file_error("create", directory, &error))?;
    for file in &plan.files {
        if file.ends_with(KEY_NAME) {
            AuthKey::generate(file)?;
        } else {
            write_atomically(file, &plan.config).map_err(|error| file_error("write", file, &error))?;
        }
    }
    Ok(())
}

fn write_atomically(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension(format!("toml.{}", std::process::id()));
    let mut file = File::create_new(&new)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&new, path)).inspect_err(|_| drop(fs::remove_file(&new)))
}

fn file_error(action: &str, path: &Path, error: &io::Error) -> Failure {
    let message = format!("cannot {action} {}: {error}", path.display());
    SetupError::new(ErrorKind::Files, message, "name a writable directory with --output").into()
}
