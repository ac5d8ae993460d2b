//! Reads this repository's files and dependency graph through git and cargo.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
    string::FromUtf8Error,
};

use cargo_metadata::{CargoOpt, DependencyKind, Metadata, MetadataCommand, Package, PackageId, TargetKind};
use thiserror::Error;

use crate::layers::{Edge, Member};

/// The platform whose dependencies are checked (Linux first). Those of others may not even be downloaded.
const PLATFORM: &str = "x86_64-unknown-linux-gnu";

/// The reason why the repository cannot be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// A file can not be read.
    #[error("{}: {source}", path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A command can not be started.
    #[error("{command} can not be started: {source}")]
    Start {
        /// The name of the command.
        command: &'static str,
        /// The I/O error.
        source: io::Error,
    },
    /// A command failed.
    #[error("{command} failed: {stderr}")]
    Failed {
        /// The name of the command.
        command: &'static str,
        /// The command's standard error output.
        stderr: String,
    },
    /// A command's output is not text.
    #[error("the output of {command} is not UTF-8: {source}")]
    Output {
        /// The name of the command.
        command: &'static str,
        /// The decoding error.
        source: FromUtf8Error,
    },
    /// Cargo's metadata can not be read.
    #[error("cargo metadata: {0}")]
    Metadata(#[from] cargo_metadata::Error),
    /// Cargo resolved no dependencies.
    #[error("cargo metadata resolved no dependencies")]
    NoResolve,
}

/// A checkout of the repository, with its cargo metadata.
#[derive(Debug)]
pub struct Repository {
    root: PathBuf,
    metadata: Metadata,
}

impl Repository {
    /// Opens the repository that this crate is part of.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn open() -> Result<Self, ReadError> {
        // Cargo names the crate's folder at run time. The folder from compile time may be in another checkout, if two
        // of them share a build directory.
        let manifest_dir =
            env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
        let metadata = MetadataCommand::new()
            .current_dir(&manifest_dir)
            .features(CargoOpt::AllFeatures)
            .other_options(["--filter-platform".to_owned(), PLATFORM.to_owned()])
            .exec()?;
        let root = metadata.workspace_root.clone().into_std_path_buf();
        Ok(Self { root, metadata })
    }

    /// Returns every file that is committed or about to be, relative to the root.
    ///
    /// # Errors
    /// [`ReadError`], if git fails.
    pub fn files(&self) -> Result<Vec<String>, ReadError> {
        let output = self.run("git", &["ls-files", "--cached", "--others", "--exclude-standard"])?;
        let exists = |file: &&str| self.root.join(file).is_file();
        Ok(output.lines().filter(exists).map(str::to_owned).collect())
    }

    /// Returns the text of a file, or `None` if it is not UTF-8.
    ///
    /// # Errors
    /// [`ReadError::File`].
    pub fn text(&self, file: &str) -> Result<Option<String>, ReadError> {
        let path = self.root.join(file);
        let bytes = fs::read(&path).map_err(|source| ReadError::File { path, source })?;
        Ok(String::from_utf8(bytes).ok())
    }

    /// Returns the crates of the workspace.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.metadata
            .workspace_packages()
            .iter()
            .map(|package| {
                let manifest = self.relative(package.manifest_path.as_std_path());
                Member {
                    name: package.name.to_string(),
                    directory: manifest.trim_end_matches("/Cargo.toml").to_owned(),
                }
            })
            .collect()
    }

    /// Returns the manifests of the workspace's crates, relative to the root.
    #[must_use]
    pub fn manifests(&self) -> Vec<String> {
        let packages = self.metadata.workspace_packages();
        packages
            .iter()
            .map(|package| self.relative(package.manifest_path.as_std_path()))
            .collect()
    }

    /// Returns the root files of the workspace's libraries and binaries, relative to the root.
    #[must_use]
    pub fn crate_roots(&self) -> Vec<String> {
        let packages = self.metadata.workspace_packages();
        let targets = packages.iter().flat_map(|package| &package.targets);
        let kinds = [TargetKind::Lib, TargetKind::CDyLib, TargetKind::Bin];
        let linked = targets.filter(|target| target.kind.iter().any(|kind| kinds.contains(kind)));
        linked
            .map(|target| self.relative(target.src_path.as_std_path()))
            .collect()
    }

    /// Returns the name and stated licence of every package that may be built, including ours.
    #[must_use]
    pub fn licences(&self) -> Vec<(String, Option<String>)> {
        let licence = |package: &Package| (package.name.to_string(), package.license.clone());
        self.metadata.packages.iter().map(licence).collect()
    }

    /// Returns the normal and build dependencies between all packages, without dev-dependencies.
    ///
    /// # Errors
    /// [`ReadError::NoResolve`].
    pub fn edges(&self) -> Result<Vec<Edge>, ReadError> {
        let resolve = self.metadata.resolve.as_ref().ok_or(ReadError::NoResolve)?;
        let name = |id: &PackageId| {
            self.metadata
                .packages
                .iter()
                .find(|package| package.id == *id)
                .map(|package| package.name.to_string())
        };
        let mut edges = Vec::new();
        for node in &resolve.nodes {
            for dependency in &node.deps {
                let only_for_tests = dependency
                    .dep_kinds
                    .iter()
                    .all(|kind| kind.kind == DependencyKind::Development);
                if let (false, Some(from), Some(to)) = (only_for_tests, name(&node.id), name(&dependency.pkg)) {
                    edges.push((from, to));
                }
            }
        }
        Ok(edges)
    }

    /// Returns the names of the packages that a build with tests and all features compiles. They come from
    /// `cargo tree`, because `cargo metadata` also names optional dependencies that nothing enables.
    ///
    /// # Errors
    /// [`ReadError`], if cargo fails.
    pub fn built_packages(&self) -> Result<Vec<String>, ReadError> {
        let options = [
            "tree",
            "--workspace",
            "--all-features",
            "--target",
            PLATFORM,
            "--prefix",
            "none",
            "--format",
            "{p}",
        ];
        let output = self.run("cargo", &options)?;
        Ok(output
            .lines()
            .filter_map(|line| line.split(' ').next())
            .map(str::to_owned)
            .collect())
    }

    /// Returns the names of the packages that are linked into `packages`, when built with `features` besides their
    /// default ones.
    ///
    /// # Errors
    /// [`ReadError`], if cargo fails.
    pub fn linked_packages(&self, packages: &[&str], features: &[&str]) -> Result<Vec<String>, ReadError> {
        let mut options = vec!["tree", "--edges", "normal,build", "--target", PLATFORM];
        options.extend(["--prefix", "none", "--format", "{p}"]);
        options.extend(packages.iter().flat_map(|package| ["--package", package]));
        options.extend(features.iter().flat_map(|feature| ["--features", feature]));
        let output = self.run("cargo", &options)?;
        let names = output.lines().filter_map(|line| line.split(' ').next());
        Ok(names.map(str::to_owned).collect())
    }

    fn relative(&self, path: &Path) -> String {
        path.strip_prefix(&self.root).unwrap_or(path).display().to_string()
    }

    fn run(&self, command: &'static str, options: &[&str]) -> Result<String, ReadError> {
        let output = Command::new(command).args(options).current_dir(&self.root).output();
        let output = output.map_err(|source| ReadError::Start { command, source })?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(ReadError::Failed { command, stderr });
        }
        String::from_utf8(output.stdout).map_err(|source| ReadError::Output { command, source })
    }
}
