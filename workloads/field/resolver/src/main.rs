//! Three threads invent registries of packages and resolve their dependencies into trees, which the main thread prints
//! into strings and frees. Nearly every step allocates. The argument is the number of registries for each thread.

use fnv::FnvHashMap;
use semver::{Version, VersionReq};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread;

const PACKAGES: usize = 200;

/// The releases of each package, with the names and requirements of their dependencies.
type Registry = FnvHashMap<String, BTreeMap<Version, Vec<(String, String)>>>;

struct Tree {
    label: String,
    children: Vec<Tree>,
}

fn name(package: usize) -> String {
    "package-".to_owned() + itoa::Buffer::new().format(package)
}

fn invent(seed: usize) -> Registry {
    let mut registry = Registry::default();
    for package in 0..PACKAGES {
        for minor in 0..4 {
            // Only later packages are dependencies, so there is no cycle.
            let later = (1..4).map(|step| package + 15 * step + (seed + minor) % 7).filter(|&other| other < PACKAGES);
            let needs = later.map(|other| (name(other), format!(">=1.0, <1.{}", 1 + other % 4))).collect();
            registry.entry(name(package)).or_default().insert(Version::new(1, minor as u64, 0), needs);
        }
    }
    registry
}

fn resolve(registry: &Registry, name: &str, requirement: &str) -> Tree {
    let requirement = VersionReq::parse(requirement).unwrap();
    let (version, needs) = registry[name].iter().rfind(|(version, _)| requirement.matches(version)).unwrap();
    let children = needs.iter().map(|(name, requirement)| resolve(registry, name, requirement)).collect();
    Tree { label: format!("{name} {version}"), children }
}

fn lines(tree: Tree) -> Vec<String> {
    let indented = tree.children.into_iter().flat_map(lines).map(|line| "  ".to_owned() + &line);
    std::iter::once(tree.label).chain(indented).collect()
}

fn main() {
    let registries: usize = std::env::args().nth(1).unwrap().parse().unwrap();
    let (sender, receiver) = mpsc::sync_channel(4);
    for first in [0, registries, 2 * registries] {
        let sender = sender.clone();
        thread::spawn(move || {
            for seed in first..first + registries {
                sender.send(resolve(&invent(seed), &name(0), "1")).unwrap();
            }
        });
    }
    drop(sender);
    println!("{}", receiver.into_iter().map(|tree| lines(tree).join("\n").len()).sum::<usize>());
}
