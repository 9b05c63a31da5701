//! Sets the link arguments of the preloaded library, so that its constructor runs before those of all other libraries
//! and its destructor after theirs.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-cdylib-link-arg=-Wl,-z,initfirst");
    // The linker would export the bounds of the section `relive_reals`.
    println!("cargo:rustc-cdylib-link-arg=-Wl,-z,start-stop-visibility=hidden");
    println!("cargo:rustc-cdylib-link-arg=-Wl,-e,relive_syscall_level");
    println!("cargo:rustc-cdylib-link-arg=-Wl,-soname,librelive_preload.so");
}
