//! Makes a root folder of a Debian release, with a compiler.
//!
//! apt, with a state of its own, verifies and downloads the packages, and `dpkg-deb` unpacks them. No maintainer script
//! runs, so this needs no privilege and takes a fraction of debootstrap's time. The few links and files that such
//! scripts would make are made here.

use super::{at, output_of, recreate};
use crate::run::{self, Outcome};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// What every root has: the C compiler, and the programs and users that guests need.
const BASE_PACKAGES: [&str; 5] = ["gcc", "libc6-dev", "dash", "coreutils", "base-passwd"];
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
/// An older root is fetched again, so that unstable stays the newest.
const AGE_MAX: Duration = Duration::from_hours(168);
/// Links in the root, and their targets.
const LINKS: [(&str, &str); 8] = [
    ("bin", "usr/bin"),
    ("sbin", "usr/sbin"),
    ("lib", "usr/lib"),
    ("lib64", "usr/lib64"),
    ("etc/passwd", "../usr/share/base-passwd/passwd.master"),
    ("etc/group", "../usr/share/base-passwd/group.master"),
    ("usr/bin/cc", "gcc"),
    ("usr/bin/c++", "g++"),
];

/// The root within a platform's folder.
pub(super) fn root(folder: &Path) -> PathBuf {
    folder.join("root")
}

/// The Debian mirror to use, or what the developer has to do to get one.
pub(super) fn mirror() -> Result<String, String> {
    if !Path::new(KEYRING).exists() {
        return Err(format!("{KEYRING} is missing; install the packages apt and debian-archive-keyring"));
    }
    if let Ok(mirror) = std::env::var("RELIVE_DEBIAN_MIRROR") {
        return Ok(mirror);
    }
    let mut apt = Command::new("apt-get");
    apt.args(["indextargets", "--no-release-info", "--format", "$(RELEASE) $(COMPONENT) $(REPO_URI)"]);
    let sources = output_of(&mut apt).map_err(|failure| failure.to_string())?;
    let system = fs::read_to_string("/etc/os-release").unwrap_or_default();
    mirror_among(&sources, &system)
        .ok_or_else(|| "apt has no Debian source; set RELIVE_DEBIAN_MIRROR to a mirror's URL".into())
}

/// The source of this system's own release, if the system is Debian. Other vendors' sources may use the same suite
/// names.
fn mirror_among(sources: &str, os_release: &str) -> Option<String> {
    os_release.lines().find(|&line| line == "ID=debian")?;
    let codename = os_release.lines().find_map(|line| line.strip_prefix("VERSION_CODENAME=")).unwrap_or("sid");
    let own = sources.lines().filter_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [release, "main", uri] if [codename, "stable", "testing", "unstable", "sid"].contains(&release) => Some(uri),
        _ => None,
    });
    own.min_by_key(|uri| !uri.trim_end_matches('/').ends_with("/debian")).map(str::to_owned)
}

/// Makes the root of `suite` in `folder`, unless a recent one with these packages is there.
pub(super) fn fetch(folder: &Path, suite: &str, more_packages: &[&str]) -> Outcome {
    let packages = [&BASE_PACKAGES, more_packages].concat();
    // Written last, so an interrupted run leaves nothing that counts as complete.
    let stamp = folder.join("packages");
    let present = fs::read_to_string(&stamp).unwrap_or_default();
    let age = stamp.metadata().and_then(|it| it.modified()).ok().and_then(|time| time.elapsed().ok());
    if age.is_some_and(|age| age < AGE_MAX) && packages.iter().all(|name| present.lines().any(|line| line == *name)) {
        return Ok(());
    }
    println!("distros: fetching Debian {suite}");
    recreate(folder)?;
    let (state, root) = (folder.join("apt"), root(folder));
    download(&state, suite, &packages)?;
    let archives = state.join("archives");
    for entry in fs::read_dir(&archives).map_err(at(&archives))? {
        let path = entry.map_err(at(&archives))?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            output_of(Command::new("dpkg-deb").arg("--extract").arg(path).arg(&root))?;
        }
    }
    configure(&root).map_err(at(&root))?;
    fs::remove_dir_all(&state).map_err(at(&state))?;
    fs::write(&stamp, packages.join("\n")).map_err(at(&stamp))
}

/// Downloads packages and their dependencies into `state/archives`. The system's apt settings, such as proxies, apply.
fn download(state: &Path, suite: &str, packages: &[&str]) -> Outcome {
    let mirror = mirror().map_err(run::Failure::Other)?;
    for name in ["lists/partial", "archives/partial", "empty"] {
        fs::create_dir_all(state.join(name)).map_err(at(state))?;
    }
    let here = state.display();
    // The system's hooks are cleared because they act on the system's state.
    let settings = format!(
        r#"#clear APT::Update;
#clear DPkg;
#clear APT::Default-Release;
Dir::State "{here}"; Dir::State::Lists "lists"; Dir::State::status "{here}/status";
Dir::Cache "{here}"; Dir::Cache::archives "archives";
Dir::Etc::sourcelist "{here}/sources.list"; Dir::Etc::sourceparts "{here}/empty";
Dir::Etc::preferences "{here}/status"; Dir::Etc::preferencesparts "{here}/empty";
Debug::NoLocking "true";
"#
    );
    let source = format!("deb [arch=amd64 target=Packages signed-by={KEYRING}] {mirror} {suite} main\n");
    for (name, text) in [("apt.conf", settings), ("sources.list", source), ("status", String::new())] {
        fs::write(state.join(name), text).map_err(at(state))?;
    }
    let apt =
        |args: &[&str]| output_of(Command::new("apt-get").arg("-qq").arg("-c").arg(state.join("apt.conf")).args(args));
    apt(&["update", "--error-on=any"])?;
    apt(&[&["install", "--download-only", "--no-install-recommends"], packages].concat()).map(drop)
}

fn configure(root: &Path) -> std::io::Result<()> {
    for name in ["etc", "tmp", "var/tmp"] {
        fs::create_dir_all(root.join(name))?;
    }
    for (link, target) in LINKS.into_iter().filter(|(link, _)| !root.join(link).is_symlink()) {
        symlink(target, root.join(link))?;
    }
    fs::write(root.join("etc/hosts"), "127.0.0.1 localhost\n")
}

#[cfg(test)]
mod tests {
    use super::mirror_among;

    #[test]
    fn the_mirror_is_the_source_of_the_systems_release() {
        let sources = "\
stable main https://vendor.example/apt/
bookworm-security main http://mirror.example/debian-security/
bookworm main http://mirror.example/debian/
";
        let debian = "ID=debian\nVERSION_CODENAME=bookworm\n";
        assert_eq!(mirror_among(sources, debian).as_deref(), Some("http://mirror.example/debian/"));
        assert_eq!(mirror_among(sources, "ID=ubuntu\nVERSION_CODENAME=noble\n"), None);
        assert_eq!(mirror_among("", debian), None);
    }
}
