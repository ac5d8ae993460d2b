//! Writes the initial inputs of each corpus into `corpus/TARGET/`, next to those that campaigns have found.
#![forbid(unsafe_code)]

use std::path::Path;
use std::process::ExitCode;

fn write_seeds() -> std::io::Result<usize> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let seeds = symbolon_fuzz::seeds();
    for (number, (target, bytes)) in seeds.iter().enumerate() {
        let directory = corpus.join(target);
        std::fs::create_dir_all(&directory)?;
        std::fs::write(directory.join(format!("seed-{number:02}")), bytes)?;
    }
    Ok(seeds.len())
}

fn main() -> ExitCode {
    match write_seeds() {
        Ok(count) => {
            println!("{count} seeds written");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: the corpus cannot be written: {error}");
            ExitCode::FAILURE
        }
    }
}
