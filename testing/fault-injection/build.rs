//! Compiles the shims: shared libraries that are put between a process and its
//! disk or its clock, and between a node and its token.
#![forbid(unsafe_code)]

use std::path::PathBuf;
use std::process::Command;

fn main() -> Result<(), String> {
    let out = std::env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?;
    for shim in ["clock", "disk", "token"] {
        let source = format!("shims/{shim}.c");
        println!("cargo::rerun-if-changed={source}");
        let library = PathBuf::from(&out).join(format!("{shim}.so"));
        let status = Command::new("gcc")
            .args([
                "-std=gnu23",
                "-O2",
                "-Wall",
                "-Wextra",
                "-Werror",
                "-shared",
                "-fPIC",
                "-o",
            ])
            .arg(&library)
            .arg(&source)
            .args(["-ldl", "-lpthread"])
            .status()
            .map_err(|error| format!("gcc cannot be run: {error}; install GCC 16 or newer"))?;
        if !status.success() {
            return Err(format!(
                "{source} does not compile; it is written in C23, for GCC 16 or newer"
            ));
        }
        println!(
            "cargo::rustc-env=SYMBOLON_SHIM_{}={}",
            shim.to_uppercase(),
            library.display()
        );
    }
    Ok(())
}
