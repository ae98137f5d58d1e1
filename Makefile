# Run `make` to list the targets. Building, linting and `make test` need only Go. CONTRIBUTING.md
# lists the programs that `make test-interop` uses.

GO             ?= go
VERSION        ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo development)
LDFLAGS        := -s -w -X main.version=$(VERSION)
FUZZTIME       ?= 10m
SOAK_CHECKS    ?= 10000
POWERLOSS_TIME ?= 10m
SEEDS          ?= 2000
CHAOS_TIME     ?= 1h
ENDURANCE_TIME ?= 2h

# golangci-lint is built from source on first use and kept in the user's cache directory.
GOLANGCI_VERSION := v2.16.0
GOLANGCI_DIR     := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/moldau/golangci-lint-$(GOLANGCI_VERSION)
GOLANGCI         := $(GOLANGCI_DIR)/golangci-lint

# `make lint` runs vet.
TEST = $(GO) test -vet=off

# Many tests wait for timeouts, so one more package runs than there are cores.
JOBS ?= $(shell expr $$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 1)

# The packages of `make test`. moldautest has the end-to-end tests.
BROKER := ./internal/node/broker
QUICK   = ./internal/kit/... ./internal/proto/... ./internal/config/... ./internal/schemaformat/... \
	./internal/security/... ./internal/core/... ./internal/store/... \
	$(filter-out %/broker,$(shell $(GO) list ./internal/node/...)) ./moldautest

# The broker's fault tests run in virtual time, which stops while a goroutine waits for a sync.Mutex.
# franz-go holds mutexes across requests, and replaces them with channels under the build tag synctests.
# The packages that take longest come first, so that no core is idle at the end.
SLOWEST  := ./streams/internal/batchtest ./streams $(BROKER) ./internal/cli
TEST_ALL  = $(TEST) -tags synctests -p $(JOBS) $(SLOWEST) ./...

.DEFAULT_GOAL := help
.PHONY: help build build-iceberg wheel test-iceberg demo lint lint-scripts check test test-all test-interop archives test-nightly test-upstream test-long smoke smoke-wine smoke-arm64 release test-release release-checks lint-release site test-docs race bench bench-streams fuzz soak topologies sim faults powerloss chaos endurance mutate docs cross clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build a static, stripped bin/moldau
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/moldau ./cmd/moldau

build-iceberg: ## build bin/moldau-iceberg, which `moldau iceberg sink` runs
	CGO_ENABLED=0 $(GO) -C iceberg build -trimpath -ldflags '$(LDFLAGS)' -o ../bin/moldau-iceberg ./cmd/moldau-iceberg

wheel: build ## build the Python wheel for this platform in bin/wheel (needs Python)
	rm -rf bin/wheel
	deploy/release/wheel.sh bin/moldau $$($(GO) env GOOS)_$$($(GO) env GOARCH) $(VERSION) bin/wheel
	@ls "$(CURDIR)"/bin/wheel/*.whl

# These tools come prebuilt from conda-forge, which decides their versions. With their dependencies, a second Go would hide the user's.
# The Dockerfile installs the same version of go-licenses.
RELEASE_TOOLS := goreleaser=2.11.2 go-licenses=2.0.1 actionlint=1.7.12 shellcheck=0.11.0
WITH_TOOLS    := PATH="$(CURDIR)/bin/tools/bin:$$PATH"
RELEASEFLAGS  ?= --snapshot

bin/tools: Makefile
	rm -rf $@
	micromamba create -q -y -p "$(CURDIR)/$@" -c conda-forge --no-deps $(RELEASE_TOOLS)

release: bin/tools ## build the archives, packages, wheels and checksums in bin/release (needs micromamba and Python)
	$(WITH_TOOLS) goreleaser release --clean --timeout 2h $(RELEASEFLAGS)

test-release: ## install and run the files in bin/release without Go (needs root on Debian or Ubuntu)
	deploy/release/check.sh bin/release

release-checks: ## run all checks before a release, or CHECKS='sim chaos*', except those that have passed (needs Linux and root)
	@set -f; exec .ci/release-checks $(CHECKS)

lint-release: bin/tools ## check the workflows and the release scripts (needs micromamba)
	$(WITH_TOOLS) actionlint
	$(WITH_TOOLS) shellcheck deploy/release/*.sh deploy/image/kafka-topics test/support/emulate/*.sh

site: bin/venv/installed ## build the documentation site in bin/site/html, and check its links (needs Python)
	bin/venv/bin/python deploy/site/build.py

DOCUMENT_READERS = $(addprefix ./,$(sort $(dir $(shell grep -rlF --include='*_test.go' '.md"' internal streams))))

test-docs: site ## build the site, and run the unit tests that read a document
	$(TEST) -tags synctests -timeout 30m $(DOCUMENT_READERS)

bin/venv/installed: deploy/site/requirements.txt
	python3 -m venv --clear bin/venv
	bin/venv/bin/pip install --quiet --disable-pip-version-check --no-compile -r $<
	touch $@

demo: ## start three brokers and count page views exactly once
	$(GO) run ./cmd/moldau demo

# The linter caches findings with their absolute paths, and reads those files again to apply its
# exclusions. With a cache that another checkout has filled, it would report excluded findings.
lint: export GOLANGCI_LINT_CACHE = $(CURDIR)/bin/lint-cache
lint: $(GOLANGCI) ## run golangci-lint and the repository checks in internal/lint
	"$(GOLANGCI)" run --build-tags synctests ./...
	cd test && "$(GOLANGCI)" run ./...
	cd iceberg && "$(GOLANGCI)" run ./...
	$(TEST) ./internal/lint
	for module in . test iceberg; do $(GO) -C $$module mod tidy -diff || exit 1; done

lint-scripts: bin/linters/installed bin/tools ## lint the new Python, JavaScript, Java and shell files (needs Python, npm and micromamba)
	PATH="$(CURDIR)/bin/linters/bin:$(CURDIR)/bin/linters/node_modules/.bin:$(CURDIR)/bin/tools/bin:$$PATH" .ci/lint-scripts

bin/linters/installed: Makefile
	python3 -m venv --clear bin/linters
	bin/linters/bin/pip install --quiet --disable-pip-version-check ruff==0.17.9 mypy==2.5.0
	npm install --silent --no-save --prefix bin/linters oxlint@1.101.0 typescript@7.1.2
	touch $@

$(GOLANGCI):
	GOBIN="$(GOLANGCI_DIR)" $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_VERSION)

check: lint test-iceberg ## run lint and the short tests; use this before each commit
	@$(TEST_ALL) -short

# A fixed seed makes the property tests reproducible. `make soak` uses random seeds.
test test-all test-interop test-nightly race: export RAPID_SEED ?= 1

test: ## run the quick tests (needs only Go)
	@$(TEST) -short $(QUICK)
	@echo "The quick tests have passed. 'make test-all' runs all tests that need only Go."

test-all: ## run all unit and integration tests (needs only Go)
	$(TEST_ALL) -timeout 30m

test-iceberg: ## run the unit tests of the module iceberg (needs only Go)
	cd iceberg && $(TEST) ./...

SMOKE = $(TEST) -v -count=1 -timeout 30m ./cmd/moldau

smoke: ## run the real program on this system's disk: demo, kill, retention, backup (needs only Go)
	$(SMOKE)

smoke-wine: ## run the smoke test for Windows (needs Wine 10, or root and mmdebstrap)
	GOOS=windows GOARCH=amd64 $(SMOKE) -exec "$(CURDIR)/test/support/emulate/wine.sh"

smoke-arm64: ## run the smoke test for Linux on arm64 (needs qemu-user)
	GOOS=linux GOARCH=arm64 $(SMOKE) -exec "$(CURDIR)/test/support/emulate/arm64.sh"

GATE_PACKAGES = $(shell awk '/^[a-z]/ {print "./" $$1}' test/gate.txt | uniq)
GATE_FILES    = $(shell awk '/^[a-z]/ && $$2 !~ /^Test/ {print "test/" $$1 "/*_test.go"}' test/gate.txt)
GATE_TESTS    = $(shell awk -F '[^A-Za-z0-9_/]+' '/^[a-z]/ && $$2 ~ /^Test/ {print $$2}' test/gate.txt $(GATE_FILES) | paste -s -d '|' -)

test-interop: ## run the short tests with real clients and servers that test/gate.txt lists
	$(GO) build -o bin/test/moldau ./cmd/moldau
	cd test && $(TEST) -p 2 -count=1 -timeout 30m -run '^($(GATE_TESTS))$$' $(GATE_PACKAGES)

ARCHIVES := test/faults/archives
archives: ## have the release COMMIT write its data to test/faults/archives/testdata (needs PostgreSQL)
	$(if $(COMMIT),,$(error name a commit or tag, as in: make archives COMMIT=v0.1.0))
	@test ! -e $(ARCHIVES)/testdata/$(COMMIT).tar.zst || { echo "$(COMMIT) has an archive, which must stay as it is"; exit 1; }
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && \
		git archive $(COMMIT) | tar -x -C "$$source" && cp -R $(ARCHIVES)/job "$$source/cmd" && \
		$(GO) -C "$$source" build -trimpath -o bin/ ./cmd/moldau ./cmd/job && \
		cd $(ARCHIVES) && CI=true MOLDAU_TEST_BINARY="$$source/bin/moldau" \
		$(TEST) -count=1 -run '^TestMakeArchive$$' . -make $(COMMIT) -job "$$source/bin/job"
	cd $(ARCHIVES) && $(TEST) -count=1 -run '^TestArchivesOpen$$/^$(COMMIT)$$' .

# A killed process has no exit code for a race, so the detector writes its reports to files.
RACE_DIR := $(CURDIR)/bin/race
test-nightly: ## run all of test/, or PKG=faults/crash, on a program with the race detector (needs a C compiler)
	CGO_ENABLED=1 $(GO) build -race -o "$(RACE_DIR)/moldau" ./cmd/moldau
	rm -f "$(RACE_DIR)"/report.* "$(RACE_DIR)/moldau-iceberg"
	cd test && MOLDAU_TEST_BINARY="$(RACE_DIR)/moldau" GORACE="log_path=$(RACE_DIR)/report atexit_sleep_ms=0" \
		$(TEST) -v -p 2 -count=1 -timeout 1h $(addprefix ./,$(or $(PKG),...)); \
		status=$$?; ! cat "$(RACE_DIR)"/report.* 2>/dev/null && exit $$status
ifndef PKG
	MOLDAU_TEST_BENCH=1 $(TEST) -v -count=1 -run '^TestMoldauAlone$$' ./bench/nexmark ./bench/streams
endif

JVMS ?= 4
test-upstream: ## run Apache Kafka's own integration tests on Moldau, or TESTS=CLASS (needs a JDK and mvn)
	$(GO) build -o bin/test/moldau ./cmd/moldau
	cd test && $(GO) run ./interop/upstream -moldau ../bin/test/moldau -out ../bin -jvms $(JVMS) $(TESTS)

test-long: ## run test/ at full length and all other long checks, or one package of test/ with PKG=faults/flights
	cd test && MOLDAU_TEST_LONG=1 $(TEST) -v -p 1 -count=1 -timeout 2h ./$(or $(PKG),...)
ifeq ($(filter-out faults/postgres,$(PKG)),)
	@# Again with the newest PostgreSQL. It refuses to run as root, and another user cannot enter the usual cache.
	cd test && export MOLDAU_CACHE=$$(mktemp -d) && trap 'rm -rf "$$MOLDAU_CACHE"' EXIT && chmod 755 "$$MOLDAU_CACHE" && \
		MOLDAU_TEST_POSTGRES_PACKAGE=postgresql $(TEST) -v -count=1 -timeout 30m ./faults/postgres
endif
ifndef PKG
	$(MAKE) race RACED='$$(CONCURRENT)'
	$(MAKE) cross mutate soak
endif

# These packages start no goroutines, or only drive other packages.
SEQUENTIAL = internal/(core|sim|lint|client/rebalance/placement|config|proto/(staterecord|wire))
DRIVERS    = bench|examples|streams/internal/(batchtest|conformance)
CONCURRENT = $(shell $(GO) list ./... | grep -Ev '/moldau/($(SEQUENTIAL)|$(DRIVERS))($$|/)')
RACED     ?= $(shell echo $(CONCURRENT) | tr ' ' '\n' | grep -E '/moldau/(internal/(node|store|kit|security)/|streams/internal/)')
RACEFLAGS ?= -short
# With more than one thread, the race detector can crash in a test that uses virtual time
# (golang.org/issue/78156). It compares happens-before relations, so it also finds races on one.
race: ## run the short tests of the broker and the streams runtime with the race detector (needs a C compiler)
	@CGO_ENABLED=1 $(TEST) -race -cpu 1 $(RACEFLAGS) -timeout 30m $(RACED)

bench: ## benchmark Moldau against Apache Kafka and the hardware limit
	$(GO) run ./bench start $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench groups $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench queues $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench mirror $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench postgres $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench cluster $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench cluster -sync moldau -workloads produce,e2e,waiters $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench writes -kafka $(if $(filter -quick,$(BENCHFLAGS)),-rounds 1 -warmup 1s)
	$(GO) run ./bench sustained $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench sustained -nodes 3 -rate 20 $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench tier $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench interfaces $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench compare -cubic -workloads fetch $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench compare -tls $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench compare -sync moldau -only moldau,kafka -workloads produce $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench compare $(BENCHFLAGS)

bench-streams: ## benchmark the streams library against Kafka Streams and Flink (BENCHFLAGS=-quick for a short run)
	$(GO) run ./bench streams $(BENCHFLAGS)
	$(GO) run ./bench nexmark $(filter -quick,$(BENCHFLAGS))

fuzz: ## run each fuzz target for FUZZTIME (make fuzz FUZZTIME=30s)
	@grep -rnoE --include='*_test.go' '^func Fuzz[A-Za-z0-9_]+' . | sed -E 's|^(\./.*)/[^/]+:[0-9]+:func (.*)|\1 \2|' | sort | \
	{ status=0; while read -r pkg target; do \
		echo "== $$target in $$pkg, $(FUZZTIME)"; \
		(cd "$$pkg" && $(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) .) || status=1; \
	done; exit $$status; }

soak: ## run the randomized tests at full length, and each property test on SOAK_CHECKS new cases
	@MOLDAU_TEST_SOAK=1 $(TEST_ALL) -count=1 -timeout 0
	RAPID_CHECKS=$(SOAK_CHECKS) $(GO) test -count=1 -timeout 0 $$(grep -rl --include=*_test.go '"pgregory.net/rapid"' cmd internal streams | xargs -n 1 dirname | sort -u | sed 's|^|./|')

TOPOLOGIES ?= 10000
topologies: ## compare TOPOLOGIES generated stream topologies with their batch evaluation
	$(GO) test -count=1 -timeout 0 ./streams/internal/batchtest -topologies $(TOPOLOGIES) -broker-topologies $$(($(TOPOLOGIES) / 50)) \
		-imperfect-topologies $$(($(TOPOLOGIES) / 5)) -wide-topologies $$(($(TOPOLOGIES) / 200))

sim: ## simulate a cluster with faults for SEEDS seeds, or print the trace of one SEED
	$(GO) run ./internal/sim/simulate $(if $(SEED),-seed $(SEED),-seeds $(SEEDS))

faults: ## run whole brokers and clients under random faults for SEEDS seeds, or for one SEED
	cd test && $(GO) run ./support/overlay "$(CURDIR)" "$(CURDIR)/bin/overlay"
	MOLDAU_TEST_SLOW_DISKS=1 MOLDAU_TEST_FAULTS=$(if $(SEED),$(SEED)-$(SEED),1-$(SEEDS)) \
		$(TEST) -tags synctests -overlay bin/overlay/overlay.json -count=1 -timeout 0 -failfast \
		./internal/node/broker -run '^TestFault'

powerloss: ## simulate power loss under load for POWERLOSS_TIME (needs root and /dev/fuse)
	cd test && POWERLOSS_TIME=$(POWERLOSS_TIME) $(GO) test -v -count=1 -timeout 0 ./faults/powerloss

chaos: ## inject faults into a three-node cluster under real clients for CHAOS_TIME (needs Linux; CHAOS_SECURE=1 adds security, CHAOS_TIERED=1 tiered storage, CHAOS_ROUND_TRIP=20ms and CHAOS_LOSS=0.01 distance)
	cd test && CHAOS_TIME=$(CHAOS_TIME) $(GO) test -v -count=1 -timeout 0 ./faults/chaos

# With CI=true, the test fails if it cannot install its S3 server, instead of being skipped.
endurance: ## run an aged, secured cluster with 512 MiB per node under load for ENDURANCE_TIME (needs Linux, root and micromamba)
	cd test && CI=true ENDURANCE_TIME=$(ENDURANCE_TIME) $(TEST) -v -count=1 -timeout 0 ./faults/endurance

mutate: ## check that the tests catch each deliberate bug in test/support/mutant
	cd test && $(GO) run ./support/mutant

docs: ## regenerate docs/reference from the code
	$(GO) test -count=1 -run 'Reference$$' ./internal/lint ./internal/cli ./internal/node/api -rewrite

cross: ## type-check the code and its tests for macOS, Windows and linux/arm64
	cd test && $(GO) run ./support/cross .. darwin/arm64 windows/amd64 linux/arm64
	cd test && $(GO) run ./support/cross ../iceberg darwin/arm64 windows/amd64 linux/arm64

clean: ## remove bin/
	rm -rf bin
