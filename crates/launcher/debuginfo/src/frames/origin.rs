//! Tells the user's code from that of the system and of dependencies.
//!
//! A project may live in any folder, such as `/usr/src/app` in a container. So a frame is foreign only if its module is,
//! or if its path names another package in the way in which a toolchain lays its packages out.

use crate::code::is_system_library;
use crate::names::{Frame, base_name};

/// Name prefixes of system libraries, whose frames are less informative than their callers.
const SYSTEM_MODULES: [&str; 15] = [
    "libc.so",
    "libc-",
    "libc.musl",
    "ld-linux",
    "ld-musl",
    "libpthread",
    "libstdc++",
    "libc++",
    "libgcc_s",
    "libatomic",
    "libm.so",
    "libmpi_",
    "libmpichfort",
    "libmpifort",
    "[vdso]",
];
/// The system's headers and sources that are compiled into the user's modules: how their paths begin, or what they have.
const SYSTEM_PREFIXES: [&str; 4] = ["/usr/include/", "/usr/lib/gcc/", "/rustc/", "/usr/src/googletest/"];
const SYSTEM_PARTS: [&str; 6] =
    ["/libsanitizer/", "/rustlib/src/", "/include/c++/", "/include/python3.", "/libstdc++-v3/", "/libgcc/"];
/// Only package managers make these folders.
const PACKAGE_STORES: [&str; 10] = [
    "/git/checkouts/",
    "/rust/deps/",
    "/share/cargo/registry/",
    "/share/gocode/src/",
    "/.conan2/",
    "/vcpkg_installed/",
    "/_deps/",
    "/site-packages/",
    "/dist-packages/",
    "/node_modules/",
];

/// Whether the frame's module is the C or C++ library, or the dynamic loader.
pub fn is_system_module(frame: &Frame) -> bool {
    let name = frame.module.as_deref().map_or_default(base_name);
    SYSTEM_MODULES.iter().any(|system| name.starts_with(system))
}

/// Whether the frame is in a system library or in the standard library of its language, or inlined from one of them.
pub fn is_system(frame: &Frame) -> bool {
    let file = frame.file.as_deref().unwrap_or_default();
    frame.is_standard
        || is_system_module(frame)
        // rustc generates this function for `catch_unwind`, without a line.
        || frame.function.as_deref() == Some("__rust_try")
        || SYSTEM_PREFIXES.iter().any(|prefix| file.starts_with(prefix))
        || SYSTEM_PARTS.iter().any(|part| file.contains(part))
        || is_of_distribution(frame, file)
}

/// A distribution has its sources in `/usr/src` too. They belong to an installed library, or to a standard library that
/// was linked statically.
fn is_of_distribution(frame: &Frame, file: &str) -> bool {
    let Some(rest) = file.strip_prefix("/usr/src/") else { return false };
    let package = folders(rest).find(|&folder| folder != "debug").and_then(|folder| before_version(folder, "-"));
    matches!(package, Some("rustc" | "rust" | "glibc" | "gcc" | "musl"))
        || frame.module.as_deref().is_some_and(is_system_library)
}

/// Whether the frame's source belongs to a package that Cargo, Conan, vcpkg, `CMake`, Go, pip or npm has fetched.
pub fn is_dependency(frame: &Frame) -> bool {
    let Some(file) = frame.file.as_deref() else { return false };
    let function = frame.function.as_deref().unwrap_or_default();
    PACKAGE_STORES.iter().any(|store| file.contains(store))
        || is_of_fetched_crate(file, function)
        || is_of_required_module(file, function)
}

/// Cargo has a crate in `registry/src/INDEX/NAME-VERSION`, or in `vendor/NAME` with or without the version.
fn is_of_fetched_crate(file: &str, function: &str) -> bool {
    let is_in_registry = folder_after(file, "/registry/src/", 1).is_some_and(|it| before_version(it, "-").is_some());
    let vendored = folder_after(file, "/vendor/", 0).filter(|_| folder_after(file, "/vendor/", 1) == Some("src"));
    let name = vendored.map(|folder| before_version(folder, "-").unwrap_or(folder));
    is_in_registry || name.is_some_and(|name| function.contains(&(name.replace('-', "_") + "::")))
}

/// Go has a module in `PATH@VERSION`, in any cache and also with `-trimpath`, or in `vendor/HOST`. No module can import
/// the package `main`, which `go install` builds in the cache.
fn is_of_required_module(file: &str, function: &str) -> bool {
    let has_version = folders(file).any(|folder| before_version(folder, "@v").is_some());
    let is_vendored = folder_after(file, "/vendor/", 0).is_some_and(|host| host.contains('.'));
    (has_version || is_vendored) && !function.starts_with("main.")
}

fn folders(file: &str) -> impl Iterator<Item = &str> {
    file.rsplit_once('/').map_or("", |(folders, _)| folders).split('/')
}

fn folder_after<'a>(file: &'a str, part: &str, skipped: usize) -> Option<&'a str> {
    folders(file.rsplit_once(part)?.1).nth(skipped).filter(|folder| !folder.is_empty())
}

/// The name in a `folder` such as `sha-1-0.10.1`, in which a version follows `separator`.
fn before_version<'a>(folder: &'a str, separator: &str) -> Option<&'a str> {
    let is_version = |text: &str| text.split_once('.').is_some_and(|(major, _)| major.parse::<u32>().is_ok());
    let (at, _) = folder.match_indices(separator).find(|(at, _)| is_version(&folder[at + separator.len()..]))?;
    Some(&folder[..at])
}

#[cfg(test)]
mod tests {
    use super::{Frame, is_dependency, is_system};

    /// Whose a frame is, and its function, file and module.
    const FRAMES: &str = "\
        user work /usr/src/app/work.c /usr/bin/app
        user work /usr/src/app-1.2/work.cc /usr/local/lib/libapp.so
        user work /usr/src/app/work.py
        user registry::add /usr/src/app/registry/src/index/disk/mod.rs
        user shop::vendor::orders::add /usr/src/app/src/vendor/orders/mod.rs
        user example.com/app/pkg/mod.Add /usr/src/app/pkg/mod/add.go
        user example.com/app.Add /home/vendor/app@v2/add.go
        user main.main /go/pkg/mod/example.com/tool@v1.0.0/main.go
        system g_main /usr/src/debug/glib2-2.80.0/gmain.c /usr/lib64/libglib-2.0.so.0
        system malloc /usr/src/debug/glibc-2.39-6.fc40.x86_64/malloc/malloc.c /usr/src/app/static
        system std::thread::park /usr/src/rustc-1.63.0/library/std/src/thread/mod.rs
        system std::mutex::lock /usr/local/include/c++/14.2.0/bits/std_mutex.h
        dependency sha1::add /usr/local/cargo/registry/src/index.crates.io-1949cf8c/sha-1-0.10.1/src/lib.rs
        dependency <tokio_util::Codec>::add /usr/src/app/vendor/tokio-util-0.7.1/src/lib.rs
        dependency tokio::spawn /usr/src/app/vendor/tokio/src/lib.rs
        dependency example.com/lib.Add /cache/example.com/lib@v1.2.3/add.go
        dependency example.com/lib/v2.Add example.com/lib/v2@v2.0.0-2024-abc/add.go
        dependency example.com/lib.Add /usr/src/app/vendor/example.com/lib/add.go
        dependency get /usr/src/app/.venv/lib/python3.12/site-packages/requests/api.py";

    #[test]
    fn the_folder_of_a_project_does_not_decide_whose_code_it_is() {
        for line in FRAMES.lines() {
            let word = |index| line.split_whitespace().nth(index).map(str::to_owned);
            let frame = Frame { function: word(1), file: word(2), module: word(3), ..Frame::default() };
            let expected = ["system", "dependency"].map(|origin| word(0).unwrap() == origin);
            assert_eq!([is_system(&frame), is_dependency(&frame)], expected, "{line}");
        }
    }
}
