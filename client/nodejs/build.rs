//! Keeps the library loaded when the worker thread that has loaded it ends, because the library's own thread runs on.

fn main() {
    println!("cargo::rustc-link-arg-cdylib=-Wl,-z,nodelete");
}
