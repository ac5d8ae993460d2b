//! Compiles the messages with protox, so that no system `protoc` is needed.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = ["proto/symbolon/v1/unseal.proto", "proto/symbolon/v1/audit.proto"];
    let files = protox::compile(files, ["proto"])?;
    prost_build::Config::new().bytes(["."]).compile_fds(files)?;
    Ok(())
}
