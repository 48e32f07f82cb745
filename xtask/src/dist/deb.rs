//! The Debian package, from the staged tree and `packaging/debian`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use super::files::{copy, output, write};
use super::glibc::GlibcVersion;
use super::stage::{DOC, StagedTree, VERSION};
use crate::process::{self, Profile, Workspace};

const MAINTAINER: &str = "Ringbeat maintainers <ringbeat@example.org>";
/// For `dpkg --verify`.
const MD5SUMS: &str = "find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum";

pub(super) fn make(
    workspace: &Workspace,
    staged: &StagedTree,
    glibc: GlibcVersion,
    dist: &Path,
) -> Result<PathBuf> {
    let (source, tree) = (workspace.root().join("packaging/debian"), staged.copy_for("deb")?);
    let in_tree = |script: &str| output(workspace.program("sh").args(["-ec", script]).current_dir(&tree));
    // Debian's zsh reads site-functions only below /usr/local.
    fs::rename(tree.join("usr/share/zsh/site-functions"), tree.join("usr/share/zsh/vendor-completions"))?;
    copy(&source.join("copyright"), &tree.join(DOC).join("copyright"), 0o644)?;
    copy(&source.join("lintian-overrides"), &tree.join("usr/share/lintian/overrides/ringbeat"), 0o644)?;
    let changelog = tree.join(DOC).join("changelog.Debian");
    write(&changelog, debian_changelog(workspace)?.as_bytes(), 0o644)?;
    output(workspace.program("gzip").arg("-9n").arg(changelog))?;

    let arch = staged.arch.debian_name();
    let control = fs::read_to_string(source.join("control"))?
        .replace("@VERSION@", VERSION)
        .replace("@ARCH@", arch)
        .replace("@MAINTAINER@", MAINTAINER)
        .replace("@SIZE@", String::from_utf8(in_tree("du -sk --apparent-size . | cut -f1")?)?.trim())
        .replace("@GLIBC@", &glibc.to_string());
    write(&tree.join("DEBIAN/control"), control.as_bytes(), 0o644)?;
    write(&tree.join("DEBIAN/conffiles"), b"/etc/default/ringbeat\n", 0o644)?;
    write(&tree.join("DEBIAN/md5sums"), &in_tree(MD5SUMS)?, 0o644)?;
    for script in ["postinst", "prerm", "postrm"] {
        copy(&source.join(script), &tree.join("DEBIAN").join(script), 0o755)?;
    }
    // The builder's umask must not reach the package.
    in_tree("chmod -R go=rX,g-s .")?;

    let deb = dist.join(format!("ringbeat_{VERSION}-1_{arch}.deb"));
    let compression = if staged.profile == Profile::Dev { ["-Zgzip", "-z1"] } else { ["-Zxz", "-z6"] };
    let mut dpkg = workspace.program("dpkg-deb");
    output(dpkg.args(compression).args(["--root-owner-group", "--build"]).args([&tree, &deb]))?;
    Ok(deb)
}

pub(super) fn lint(workspace: &Workspace, deb: &Path) -> Result<()> {
    let mut lintian = workspace.program("lintian");
    lintian.args(["--allow-root", "--fail-on", "error"]).arg(deb);
    ensure!(process::shown(&mut lintian)?, "lintian found an error in {}", deb.display());
    Ok(())
}

/// Debian requires this file. The date is that of the last commit, so that it is the same in every build.
fn debian_changelog(workspace: &Workspace) -> Result<String> {
    let date = process::output_of(workspace.program("git").args(["log", "-1", "--format=%cD"]))
        .or_else(|| process::output_of(workspace.program("date").arg("-R")))
        .context("neither git nor date prints a date")?;
    Ok(format!(
        "ringbeat ({VERSION}-1) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- {MAINTAINER}  {date}"
    ))
}
