//! Threads write a script and run it. Until its exec, one thread's child holds another thread's write descriptor.

use std::{fs, os::unix::fs::PermissionsExt, process::Command, thread};

fn write_and_run(number: u32) {
    let path = format!("./helper-{}-{number}.sh", std::process::id());
    fs::write(&path, "#!/bin/sh\n").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    let result = Command::new(&path).status();
    fs::remove_file(&path).unwrap();
    result.unwrap();
}

fn main() {
    thread::scope(|scope| {
        for number in 0..3 {
            scope.spawn(move || write_and_run(number));
        }
    });
}
