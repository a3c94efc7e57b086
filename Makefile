# All commands of the project. `make` lists them.

SHELL := /bin/bash
CARGO := cargo
DEMO_CRATES := 77
TLS := rustls|ring|aws-lc-rs|aws-lc-sys|openssl|openssl-sys|native-tls
DRIVERS := $(TLS)|tonic|prost|gcloud-sdk|google-cloud-.*|reqwest|redis|sqlx|sqlx-.*|object_store
CARGO_MUTANTS := $(or $(shell command -v cargo-mutants),$(CURDIR)/target/tools/bin/cargo-mutants)
MDBOOK := $(or $(shell command -v mdbook),$(CURDIR)/target/tools/bin/mdbook)
MERMAID_VERSION := 11.12.0
MERMAID := target/tools/mermaid-$(MERMAID_VERSION).js
# Where functional/tool installs what is missing.
export PATH := $(CURDIR)/target/tools/bin:$(PATH)

.PHONY: help demo local quick test test-extended programs functional lint book test-long test-packages test-install side-by-side crates deps instructions terraform image storm fuzz soak mutants benchmarks console packages pictures clean

LIST = @awk -F ':.*\#\# ' '/^\#\#@ / { printf "\n%s\n", substr($$0, 5) } /^[a-z-]+:.*\#\# / { printf "  make %-14s %s\n", $$1, $$2 }'

help:
	$(LIST) Makefile

# One feature set for all tests, so that everything is compiled once.
TESTS := $(CARGO) test --workspace --all-features

# The servers keep their data in memory if there is room, because a busy disk makes tests slow and their timeouts expire.
SCRATCH = $(shell findmnt --noheadings --bytes --output AVAIL,OPTIONS /dev/shm 2>/dev/null | \
	awk '$$1 > 4e9 && $$2 !~ /noexec/ { print "TMPDIR=/dev/shm"; exit }')

##@ Start here

demo: ## shows what happens to duplicates, failures and crashes
	$(CARGO) run --example demo

local: programs ## runs the example `orders` and the console on Google's Pub/Sub and Datastore emulators, until Ctrl-C
	functional/with-servers --only=datastore-emulator,pubsub-emulator functional/local

quick: ## runs the tests that need no server
	$(TESTS) --lib --test it

test: ## installs what is missing, and tests every feature once, with real databases and Google's emulators
	@echo "== On two slow cores, the first build takes about 13 minutes, and the tests about 5."
	@$(SCRATCH) functional/suite basic

test-extended: ## runs the rest of CI's tests: the other stores, the fault matrix, storms, the browser and the frameworks
	@echo "== On two slow cores, the tests take about 16 minutes once they are built."
	@$(SCRATCH) functional/suite extended

functional: programs ## runs the Rust tests whose names contain TEST, with all servers: make functional TEST=name
	functional/tool cargo-nextest
	functional/with-servers $(CARGO) nextest run --workspace --all-features $(TEST)

# functional/suite adds the tests with BUILD_FLAGS, so that one build keeps every core busy.
programs: ## builds the programs that tests start
	$(CARGO) build --workspace --all-features --bins $(addprefix --example=,demo one_transaction pull_worker submit) $(BUILD_FLAGS)

lint: ## checks format, lock files, clippy, rustdoc, scripts, workflows and manifests; a warning is a failure
	$(CARGO) fmt --all --check
	for own in fuzz steps; do \
		$(CARGO) fmt --check --manifest-path functional/$$own/Cargo.toml || exit 1; \
		$(CARGO) update --quiet --workspace --locked --manifest-path functional/$$own/Cargo.toml || exit 1; done
	$(CARGO) clippy --no-default-features -- -D warnings
	$(CARGO) clippy --all-targets -- -D warnings
	$(CARGO) clippy --workspace --all-targets --all-features -- -D warnings
	$(CARGO) clippy --workspace --bench compare --bench overload --bench by_hand --bench redrive --test side_by_side --test projects --all-features -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps --all-features
	.ci/lint-scripts
	functional/image/lint

# With the whole tree, so that each link of a page works.
book: $(MDBOOK) $(MERMAID) ## builds the docs as a site with search: target/book/site/index.html
	rm -rf target/book
	mkdir -p target/book/src
	git ls-files | xargs cp --parents --target-directory=target/book/src
	mv target/book/src/docs/{book.toml,diagrams.js} target/book
	cp $(MERMAID) target/book/mermaid.min.js
	sed 's#](#](docs/#; s#docs/\.\./##' docs/SUMMARY.md >target/book/src/SUMMARY.md
	$(MDBOOK) build target/book

##@ Before a release

test-long: ## runs the tests with all repetitions and store variants, and the Terraform module's seeded mistakes
	$(SCRATCH) functional/suite long
	MISTAKES=1 $(MAKE) terraform

test-packages: ## installs the wheel and the npm package outside the checkout, and tests them with real frameworks and without Rust
	functional/packages/check --prepare
	$(MAKE) packages
	functional/packages/check --packages target/packages

test-install: programs ## builds and runs the quick start and the service of `pushonce new`, and installs from git and the crate archives
	for tool in python3 node terraform; do functional/tool $$tool || exit 1; done
	$(CARGO) fetch --locked
	$(TESTS) --test projects
	functional/install/check

side-by-side: ## runs the last release and this build on one store, and the programs of its guides
	functional/compat/side-by-side

crates: ## compiles each crate without any feature, and with each feature by itself
	.ci/check_crates.py

# `cargo deny check advisories` needs the network, so it is not part of this.
deps: ## checks licences and bans, that the default build has no driver, SQLite no TLS and the CLI no test feature, and that the demo stays small
	@count() { $(CARGO) tree --package pushonce --prefix none --format '{p}' "$$@" | awk '{ print $$1 }' | sort -u; }; \
	none() { if grep -xE "$$1"; then echo "these crates don't belong in $$2" >&2; exit 1; fi; }; \
	count --edges normal,build | none '$(DRIVERS)' "the default build" || exit 1; \
	count --edges normal,build --features sqlite | none '$(TLS)' "a build with SQLite" || exit 1; \
	$(CARGO) tree --package pushonce-cli --edges normal --prefix none --format '{p} {f}' | none '(tokio .*test-util|pushonce-core .*testing).*' "the CLI" || exit 1; \
	crates=$$(count --edges normal,build,dev | wc -l); \
	echo "the demo has $$crates crates (at most $(DEMO_CRATES))"; ((crates <= $(DEMO_CRATES)))
	deny=$$(functional/tool cargo-deny) && "$$deny" check --hide-inclusion-graph bans licenses sources

instructions: ## counts the instructions that the layer adds to a message, and fails above a limit
	@command -v valgrind >/dev/null || { echo "valgrind is missing: apt-get install -y valgrind" >&2; exit 1; }
	$(CARGO) bench --package functional --bench push -- --instructions

# MISTAKES=1 also checks that the tests notice each of a list of mistakes.
terraform: programs ## validates and tests the Terraform module with Google's provider, and applies it on fakes
	functional/terraform/check

# Needs root on Debian, but no container engine. On two cores, allow an hour or more for the first run.
image: ## builds the images, runs them, checks them, and prints their size and start time
	functional/image/bases
	functional/image/build
	functional/image/check
	functional/image/figures
	functional/image/proxy
	functional/image/new
	$(MAKE) packages
	functional/image/clients

##@ Search for bugs

# PUSHONCE_STORM_MESSAGES sets the number of messages, and PUSHONCE_STORM_ON the stores. PUSHONCE_STORM_SEED repeats the
# kills and stops of an earlier run. PUSHONCE_ROUNDS sets how often each step of a submission is killed.
storm: programs ## kills four processes behind the Pub/Sub emulator while 10,000 messages come, and then submissions, on each store
	PUSHONCE_STORM_MESSAGES=$${PUSHONCE_STORM_MESSAGES:-10000} \
	PUSHONCE_STORM_ON="$${PUSHONCE_STORM_ON:-datastore-emulator firestore-emulator redis postgres s3 transaction firestore-commit}" \
	functional/with-servers timeout 3600 $(TESTS) --test services -- --nocapture storm::
	PUSHONCE_ROUNDS=$${PUSHONCE_ROUNDS:-200} functional/with-servers $(TESTS) --test services -- --nocapture submit_crashes::

# PUSHONCE_FUZZ_SECONDS sets the time for each target. `make test` tries random changes of the seeds instead.
fuzz: ## fuzzes each target with libFuzzer, 10 minutes each
	functional/fuzz/run $${PUSHONCE_FUZZ_SECONDS:-600}

# PUSHONCE_SOAK_SECONDS sets the time. SQLite's file is in /dev/shm if possible, because a disk would limit the load.
soak: ## loads SQLite and Redis for 30 minutes, checks that memory and open files stay flat, and plots them
	$(CARGO) build --release --workspace --all-features --bin orders
	export PUSHONCE_SOAK_SECONDS=$${PUSHONCE_SOAK_SECONDS:-1800} TMPDIR=$$([[ -w /dev/shm ]] && echo /dev/shm || echo /tmp); \
	$(TESTS) --release --test services -- --nocapture --test-threads=1 soak::
	functional/plot/run functional/plot/soak.py target/soak functional/tests/services/soak/soak.png

# Stops after 90 minutes. MUTANTS_FLAGS=--iterate continues, and `--exclude 'crates/core/src/execution/*'` leaves files out.
mutants: $(CARGO_MUTANTS) ## breaks the core in one place at a time, which the tests must notice (installs cargo-mutants into target/tools)
	PATH="$(dir $(CARGO_MUTANTS)):$$PATH" .ci/mutants $(MUTANTS_FLAGS)

$(CURDIR)/target/tools/bin/cargo-mutants:
	$(CARGO) install cargo-mutants --locked --root $(CURDIR)/target/tools

##@ Other

benchmarks: ## lists the benchmarks
	$(LIST) functional/benches/benchmarks.mk

include functional/benches/benchmarks.mk

console: ## opens the console on a sample shop, whose failures can be replayed
	$(CARGO) run --package pushonce-cli -- console --demo | while IFS= read -r line; do echo "$$line"; \
	if [[ $$line == http://* ]]; then { xdg-open "$$line" || open "$$line"; } </dev/null >/dev/null 2>&1 & fi; done

packages: ## builds the wheel and the npm package for this platform into target/packages
	rm -rf target/packages
	tools=$$(packages/dependencies maturin packages/python/build-requirements.txt) && \
	cd packages/python && "$$tools/bin/maturin" build --release --out ../../target/packages
	packages/node/pack.py target/packages

pictures: programs ## draws docs/console.png. `make compare` and `make soak` draw the others
	PUSHONCE_PICTURES=$(CURDIR)/docs functional/with-servers $(TESTS) --test services -- --exact \
	  command::console::demo::the_demo_has_failures_that_can_be_replayed

$(MERMAID):
	functional/tool node
	cd target/tools && archive=$$(npm pack --silent mermaid@$(MERMAID_VERSION)) && \
	tar --extract --to-stdout --file "$$archive" package/dist/mermaid.min.js >$(@F).new && rm "$$archive"
	mv $@.new $@

$(CURDIR)/target/tools/bin/mdbook:
	$(CARGO) install mdbook --locked --root $(CURDIR)/target/tools

clean: ## removes what was built
	$(CARGO) clean
	rm -rf $(CURDIR)/target
