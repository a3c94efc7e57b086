# The benchmarks. The Makefile includes this file, and `make benchmarks` lists it.

.PHONY: compare compare-clients compare-steps bench bench-scale bench-incident bench-redrive overload pass-through recover week

# The long suite's emulator has the memory for these records.
SCALE := PUSHONCE_TEST_LONG=1 functional/with-servers --only=datastore-emulator,pubsub-emulator functional/benches/scale/run

# Takes a quarter of an hour when everything is built. The servers sync to the disk of TMPDIR. PUSHONCE_SCALE=0.01 only
# checks that it runs, and 2 doubles the turns. PARTS="latency features throughput postgres" selects parts.
compare: target/compare/venv/.made ## runs pushonce beside what people use today, fails below a target, and writes docs/benchmarks.md
	$(CARGO) build --release --package pushonce-cli
	$(CARGO) bench --package functional --bench compare --no-run
	functional/with-servers $(CARGO) bench --package functional --bench compare -- $(PARTS)

target/compare/venv/.made: functional/benches/compare/peer/requirements.txt
	rm -rf target/compare/venv
	python3 -m venv target/compare/venv
	target/compare/venv/bin/pip install --quiet --disable-pip-version-check --requirement $<
	touch $@

# Takes three minutes when everything is built.
compare-clients: ## runs the Python and Node.js clients beside DBOS and Restate, and in a function, and writes their tables
	$(CARGO) build --release --package pushonce-cli
	$(SCRATCH) functional/with-servers functional/benches/clients/run target/release/pushonce

# Its contenders are built with Cargo's default release profile.
compare-steps: ## runs steps, sleeps and signals beside DBOS, and writes the benchmark pages
	$(CARGO) build --release --package pushonce-cli
	$(CARGO) build --locked --release --manifest-path functional/steps/Cargo.toml --target-dir target/steps
	TMPDIR=$$([[ -w /dev/shm ]] && echo /dev/shm || echo /tmp) functional/with-servers target/steps/release/steps

# The servers' data is in /dev/shm if possible, because the time of a disk would hide all other times.
bench: ## runs the benchmarks, with the servers
	$(CARGO) build --release --package pushonce-cli
	TMPDIR=$$([[ -w /dev/shm ]] && echo /dev/shm || echo /tmp) functional/with-servers $(CARGO) bench --package functional --no-fail-fast

# Takes 23 minutes when everything is built. ONLY='SQLite layer' selects rows by a regular expression.
bench-scale: ## runs each feature through each interface at two sizes, fails if one grows too fast, and writes docs/benchmarks.md
	$(CARGO) build --release --package pushonce-cli
	$(CARGO) build --release --package functional --example scale
	$(SCRATCH) $(SCALE) target/release/pushonce target/release/examples/scale $(if $(ONLY),--only '$(ONLY)')

# Takes a quarter of an hour. The CLIs are development builds, as for the next target.
bench-incident: programs ## runs `failures`, `reset`, `cancel` and `erase` beside the last release's, and fails below a target
	$(CARGO) build --workspace --all-features --example scale
	$(SCRATCH) $(SCALE) target/debug/pushonce target/debug/examples/scale --baseline $$(functional/compat/build-release f92d44f)/target/debug/pushonce

# Both CLIs are development builds, because that is how the release is built for the tests of compatibility.
bench-redrive: programs ## runs `replay --all` and `redrive --all` beside the last release's, and fails below a target
	PUSHONCE_BASELINE=$$(functional/compat/build-release f92d44f)/target/debug/pushonce $(SCRATCH) \
	functional/with-servers $(CARGO) test --workspace --all-features --bench redrive

# Takes six minutes when everything is built. PARTS="stall capacity loopback" selects parts, and
# BASELINE=COMMIT also runs that commit.
overload: ## stalls and throttles each store under load, fails below a target, and writes functional/benches/README.md
	$(CARGO) bench --package functional --bench overload --no-run
	baseline=$(if $(BASELINE),$$(functional/benches/overload/build-baseline $(BASELINE))) && \
	PUSHONCE_BASELINE=$$baseline $(SCRATCH) functional/with-servers $(CARGO) bench --package functional --bench overload -- $(PARTS)

pass-through: ## compares the proxy's pass-through with nginx, and measures its memory
	$(CARGO) build --release --package pushonce-cli
	functional/benches/pass_through/run

# Takes about 22 minutes, because the Python package holds a key for 15 and the next redelivery comes later.
recover: programs target/compare/venv/.made ## compares pushonce with others after crashes and faults, and writes functional/benches/README.md
	PUSHONCE_RECOVER=long functional/with-servers $(TESTS) --test services -- --nocapture recover::

# Takes a quarter of an hour, and needs 20 GB of free disk.
week: ## measures PostgreSQL and SQLite among ten million keys, on the disk of TMPDIR
	functional/with-servers $(CARGO) bench --package functional --bench stores -- --week
