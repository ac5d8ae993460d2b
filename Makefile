# Two commands for a fresh machine: `make demo` and `make test`. Each installs what it lacks.
.PHONY: sdk demo-sdk bench-sdk bench-data bench-console bench-anomalies bench-report demo demo-agent demo-ceremony demo-regions demo-members bench-proxy test test-all test-clients test-servers test-siem test-verifiers test-recovery test-restores test-long soak recording package check bench build sabotaged setup setup-build fuzz constant-time

# Build tools, a PKCS#11 token in software, and gcore for the demo's core dumps.
setup-build:
	@scripts/setup --build

# The same, and the database servers and clients that tests and the other demos use.
setup:
	@scripts/setup

# A quick debug build of both programs, without jemalloc. The tests need the feature of serde_json; enabling it here too
# means that Cedar is compiled only once.
BUILD = cargo build -p symbolon-cli -p symbolon-node --bins --no-default-features --features serde_json/unbounded_depth

# Settings that shorten a build which nobody will edit or debug, such as a new user's first. `.ci/run` explains them.
ONE_TIME_BUILD = CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_STRIP=none

# The main job on real processes: three nodes, three tokens, kill -9, a leak scan. The feature lets the client reveal the
# data key and fragments that the scan looks for; no release build has it. Fewer arenas in the C library's allocator
# keep the core dumps small.
demo: setup-build
	$(ONE_TIME_BUILD) $(BUILD) --features symbolon-cli/evidence
	MALLOC_ARENA_MAX=2 target/debug/symbolon demo

# An agent that uses a key without having it.
demo-agent: setup
	$(BUILD)
	target/debug/symbolon demo --agent

# The demos in scripts/demos: demo-approvals, demo-certificates, demo-console, demo-evidence, demo-hospital,
# demo-leases, demo-logins, demo-mcp, demo-rotation, demo-scan and demo-tokens. The first lines of each script say what it shows.
demo-%: scripts/demos/% setup build
	PATH=$(CURDIR)/target/debug:$$PATH $<

# The packages for Python and Node.js, with their long tests.
demo-sdk: setup build sdk
	PATH=$(CURDIR)/target/debug:$$PATH scripts/demos/sdk

# Operators who unseal a cluster in three regions together.
demo-ceremony: setup
	$(BUILD) --features symbolon-cli/evidence
	target/debug/symbolon demo --ceremony

# Five nodes in three regions, as far apart as those are, of which one is lost under load.
demo-regions: setup
	cargo build --release -p symbolon-cli -p symbolon-node --bins
	target/release/symbolon demo --regions

# Nodes that burn down with their tokens, and new ones that take their places while programs read, write and watch.
demo-members: build
	target/debug/symbolon demo --members

build: setup-build
	$(BUILD)

# All programs and tests in one build, so that dependencies are compiled once. These programs can lie, for the tests that
# find it out, and do so only when told; `make build` makes programs that cannot.
sabotaged: setup
	@scripts/check-versions
	cargo build --workspace --lib --bins --tests --target-dir target/sabotaged

# What finds defects quickly. The package that is tried is made of the programs at hand.
TEST = SYMBOLON_BIN=$(CURDIR)/target/sabotaged/debug scripts/test
LONG_TESTS = SYMBOLON_BIN=$(CURDIR)/target/sabotaged/debug cargo test --workspace --test all --no-fail-fast -- --ignored
test: sabotaged
	scripts/try-package "$$(DPKG_DEB_COMPRESSOR_LEVEL=1 scripts/package target/sabotaged/debug)"
	$(TEST)
	testing/third-party/sdk/run target/sabotaged/debug

# Every suite, including those that are too long for CI. It continues after a failure, and names the suites that failed.
test-all:
	$(MAKE) --keep-going test test-clients test-servers test-siem test-verifiers test-recovery test-restores test-long soak

# Clients through the proxy of `symbolon run`, against APIs on loopback: those of this machine, then libraries and an agent
# from PyPI and npm. Then cloud libraries and verifiers with our JWTs and certificates, .env files under real tools and loaders, ten MCP servers whose keys are taken out of a client's settings, and MCP's conformance suite, with and without symbolon between client and server.
# Last, the examples for agent frameworks, which also need the libraries.
test-clients: setup build
	target/debug/symbolon run --check
	testing/third-party/run
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/tokens/run
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/certificates/run
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/data/run
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/scan/tools
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/scan/loaders
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/mcp/settings
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/mcp/popular
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/mcp/conformance
	cargo build -p symbolon-python -p symbolon-nodejs
	testing/third-party/frameworks/run target/debug

# The same tests with long campaigns: more operations, seeds, kills and strangers, and every crash point.
soak: sabotaged
	SYMBOLON_OPERATIONS=100000 SYMBOLON_KILLS=100 SYMBOLON_SEEDS=2000 SYMBOLON_STRANGERS=10000 \
		SYMBOLON_CRASH_STRIDE=1 SYMBOLON_CRASH_SEEDS=20 SYMBOLON_PAUSE_S=70 SYMBOLON_TOWNS=20 SYMBOLON_MODEL_TERMS=2 $(TEST)
	SYMBOLON_STRANGERS=10000 SYMBOLON_IMPORT_SEEDS=50 $(LONG_TESTS) flood:: random_imports::

# Rotations and leases on versions of servers that this release of Debian does not have, and crashes of real gateways on all.
# Before that, whether five drivers verify the server of their lease.
test-servers: setup build
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/leases/drivers
	testing/third-party/rotation/versions

# The SIEM export against the OCSF schemas, rsyslog and the OpenTelemetry Collector, which it builds with Go.
test-siem: setup build
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/siem/run

# Our certificates with zlint, with Vault, HAProxy and other verifiers after a suspension, and below many company CAs.
test-verifiers: setup build
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/certificates/lint
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/certificates/suspensions
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/certificates/chains
	PATH=$(CURDIR)/target/debug:$$PATH testing/third-party/certificates/databases

# Every long-running command and both libraries, after a suspension, a new key, a full disk, an outage and other events.
test-recovery: sabotaged
	testing/third-party/recovery/run target/sabotaged/debug

# The long or rare sequences of restores and imports.
test-restores: sabotaged
	$(LONG_TESTS) restore import

# The other tests with real processes that are too long for CI.
test-long: sabotaged
	$(LONG_TESTS) --skip restore --skip import

# Regenerates the terminal recording in the README.
recording: build
	PATH=$(CURDIR)/target/debug:$$PATH scripts/record-terminal docs/recording.svg

# A Debian package, named at the end.
package: setup
	cargo build --release -p symbolon-cli -p symbolon-node --bins
	@scripts/package target/release

# The wheel for Python and the archive for Node.js, in dist/.
sdk: setup
	scripts/sdk/pack

# Everything that needs no RocksDB: quick, while working.
NO_ROCKSDB = --workspace --exclude symbolon-store --exclude symbolon-node-core --exclude symbolon-node --exclude symbolon-simulation --exclude symbolon-benches \
	--exclude symbolon-fuzz
check:
	cargo fmt --all --check
	cargo clippy $(NO_ROCKSDB) --all-targets -- -D warnings
	cargo test $(NO_ROCKSDB) --exclude symbolon-python --exclude symbolon-nodejs --lib

bench: setup
	cargo build --release -p symbolon-cli -p symbolon-node -p symbolon-benches --bins
	target/release/symbolon-bench $(ARGS)

# What `symbolon run --proxy` and `symbolon mcp serve` cost, beside a direct connection.
bench-proxy: setup
	cargo bench -p symbolon-proxy --bench proxy
	cargo build --release -p symbolon-cli -p symbolon-node --bins
	PATH=$(CURDIR)/target/release:$$PATH testing/third-party/mcp/cost
	PATH=$(CURDIR)/target/release:$$PATH testing/third-party/data/cost

# Reads through the Python and Node.js packages, beside the Rust library.
bench-sdk: setup
	cargo build --release -p symbolon-cli -p symbolon-node -p symbolon-benches --bins
	cargo build --release -p symbolon-python -p symbolon-nodejs
	testing/third-party/sdk/cost target/release

# The speed and the memory of `symbolon data hide`, with files of MB megabytes (1000) and with records at the limits.
bench-data: setup
	cargo build --release -p symbolon-cli -p symbolon-node --bins
	PATH=$(CURDIR)/target/release:$$PATH testing/third-party/data/files $(MB)
	PATH=$(CURDIR)/target/release:$$PATH testing/third-party/data/memory

# How quickly the console's pages open, and its memory, with 1,000 agents, 10,000 secrets and busy audit logs.
bench-console: setup
	cargo build --release -p symbolon-cli -p symbolon-node --bins
	PATH=$(CURDIR)/target/release:$$PATH testing/third-party/console/cost

# How often anomaly detection raises a false alarm and notices an attack, on generated logs.
bench-anomalies:
	cargo test -p symbolon-baseline --test generated -- --ignored --nocapture

# The time and the memory of the audit report and of baselines, with ENTRIES (a million) audit entries.
bench-report: setup
	cargo build --release -p symbolon-cli -p symbolon-node --bins
	PATH=$(CURDIR)/target/release:$$PATH testing/third-party/evidence/cost $(ENTRIES)

# Each target for SECONDS (60) of CPU time, all or those in TARGETS; needs a nightly compiler and cargo-fuzz, and says so.
fuzz:
	@FUZZ_SECONDS=$(or $(SECONDS),60) TARGETS="$(TARGETS)" scripts/fuzz

# Whether what is done with secrets depends on them; needs valgrind, and says so.
constant-time:
	cargo run --release --quiet --manifest-path testing/constant-time/Cargo.toml
