//! Keeps a resource's processes out of logind's sessions.
//!
//! `su` and `runuser` call pam_systemd, which moves the caller into a session's cgroup. A server there is outside its gate, its exit is
//! not watched, and systemd stops it at the start of a shutdown.
//!
//! Replacements of the two commands would miss each script that sets its own `PATH` or names `/bin/su`, and would have to imitate the
//! other PAM modules. A variable reaches the real commands, however they are found.

/// pam_systemd(8) registers no session of this class. Before systemd 258 logind refuses it as unknown, with the same effect, because
/// distributions list the module as `optional`.
pub(crate) const NO_SESSION: (&str, &str) = ("XDG_SESSION_CLASS", "none");

/// [`NO_SESSION`] as an entry of a command's environment.
pub(crate) fn variable() -> (String, String) {
    (NO_SESSION.0.to_owned(), NO_SESSION.1.to_owned())
}
