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

# golangci-lint is built from source on first use and kept in the user's cache directory.
GOLANGCI_VERSION := v2.15.0
GOLANGCI_DIR     := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/moldau/golangci-lint-$(GOLANGCI_VERSION)
GOLANGCI         := $(GOLANGCI_DIR)/golangci-lint

# `make lint` runs vet.
TEST = $(GO) test -vet=off

# Moldau does not need cgo. With cgo enabled, Pebble would compile the C version of zstd.
export CGO_ENABLED ?= 0

# Nothing that make builds is used with a debugger. Generating debug information takes a tenth of the
# compile time, and all targets share one build cache.
export GOFLAGS := $(shell $(GO) env GOFLAGS) -gcflags=all=-dwarf=false

# The fault tests run in virtual time, which stops while a goroutine waits for a sync.Mutex. franz-go
# holds mutexes across requests, and replaces them with channels under the build tag synctests. All
# tests of the main module have the tag, so that its packages are compiled only once.
#
# The packages in NOT_INLINED instantiate many generic types or have large tests, and inlining would
# take a third of their compile time. They depend on franz-go, so the tag has them compiled apart
# from the other targets anyway. The flags are in GOFLAGS because some tests run the compiler.
NOT_INLINED := bench/... examples/... internal/admin internal/cli/... internal/node/broker streams \
	streams/internal/batchtest streams/internal/conformance streams/queryhttp streams/streamtest
without_inlining = $(foreach p,$(1),"-gcflags=github.com/moldau/moldau/$(p)=-l -dwarf=false")
TEST_GOFLAGS    := $(GOFLAGS) -tags=synctests $(call without_inlining,$(NOT_INLINED))
INTEROP_GOFLAGS := $(GOFLAGS) $(call without_inlining,test/... examples/flights)

# Rarer garbage collections save a fifth of the time of the compiler and the linters. The limit is for
# the linters and the tests of streams. It must stay well above the 3 GB that the compiler keeps alive
# for streams/internal/batchtest, or that collects all the time. With little memory, use JOBS=1.
RARE_GC := GOGC=400 GOMEMLIMIT=5GiB

# Many tests wait for timeouts, so one more package runs than there are cores.
JOBS      ?= $(shell expr $$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 1)
MAIN_TEST  = GOFLAGS='$(TEST_GOFLAGS)' $(RARE_GC) $(TEST) -p $(JOBS)

# The packages that take longest come first, so that no core is idle at the end. Packages without
# tests are left out, because `go test` would compile them; `make lint` checks them.
SLOWEST  := ./streams ./internal/node/broker ./internal/cli
TESTED    = $(shell $(GO) list -e -tags synctests -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...)
PACKAGES  = $(SLOWEST) $(or $(TESTED),./...)

.DEFAULT_GOAL := help
.PHONY: help build demo lint check test test-interop test-registry test-rest test-s3 test-flights test-keycloak test-deploy test-failover test-mirror test-integrations test-postgres test-postgres-newest test-debezium test-streams-groups test-console release race race-compile bench bench-streams fuzz soak topologies sim faults powerloss chaos mutate docs cross clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build a static, stripped bin/moldau
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/moldau ./cmd/moldau

PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64
release: ## build an archive for each of PLATFORMS, and their checksums, in bin/release
	rm -rf bin/release && mkdir -p bin/release
	@set -e; for platform in $(PLATFORMS); do \
		name=moldau-$(VERSION)-$${platform%/*}-$${platform#*/}; echo $$name; \
		GOOS=$${platform%/*} GOARCH=$${platform#*/} CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/release/$$name/ ./cmd/moldau; \
		cp -R LICENSE *.md docs deploy bin/release/$$name; \
		tar -C bin/release -czf bin/release/$$name.tar.gz $$name; rm -r bin/release/$$name; \
	done
	cd bin/release && { sha256sum *.tar.gz 2>/dev/null || shasum -a 256 *.tar.gz; } > SHA256SUMS

demo: ## start three brokers and count page views exactly once
	$(GO) run ./cmd/moldau demo

lint: $(GOLANGCI) ## run golangci-lint and the repository checks in internal/lint
	GOFLAGS='$(TEST_GOFLAGS)' $(RARE_GC) "$(GOLANGCI)" run --build-tags synctests ./...
	cd test && GOFLAGS='$(INTEROP_GOFLAGS)' $(RARE_GC) "$(GOLANGCI)" run ./...
	$(MAIN_TEST) ./internal/lint

$(GOLANGCI):
	GOBIN="$(GOLANGCI_DIR)" $(RARE_GC) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_VERSION)

check: lint ## run lint and the short tests; use this before each commit
	@$(MAIN_TEST) -short $(PACKAGES)

# A fixed seed makes the property tests reproducible. `make soak` uses random seeds.
test test-interop: export RAPID_SEED ?= 1

test: ## run the unit and integration tests (needs only Go)
	@echo "Compiling and running the tests. With an empty build cache, the first result takes a few minutes."
	@$(MAIN_TEST) -timeout 20m $(PACKAGES)

# The first two commands only compile: the brokers of the tests must collect garbage as they do in production.
test-interop: ## test against other clients, Apache Kafka and Flink, and run the long crash tests
	$(RARE_GC) $(GO) build -o bin/test/moldau ./cmd/moldau
	cd test && GOFLAGS='$(INTEROP_GOFLAGS)' $(RARE_GC) $(GO) list -export -test -deps ./... >/dev/null
	cd test && GOFLAGS='$(INTEROP_GOFLAGS)' $(TEST) -v -p 2 -count=1 -timeout 30m ./...
	MOLDAU_TEST_BENCH=1 $(TEST) -v -count=1 -run '^TestMoldauAlone$$' ./bench/cold ./bench/streams

test-registry: ## test the schema registry with four clients, and the serdes against Apicurio Registry
	cd test && MOLDAU_TEST_REGISTRY=1 $(GO) test -v -count=1 ./registry ./serializers

test-rest: ## check the REST proxy against its OpenAPI document with schemathesis
	cd test && MOLDAU_TEST_REST=1 $(GO) test -v -count=1 -timeout 30m ./rest

test-s3: ## test against the S3 servers SeaweedFS and MinIO (needs micromamba)
	cd test && MOLDAU_TEST_S3=1 $(GO) test -v -p 1 -count=1 -timeout 30m ./s3
	cd test && MOLDAU_TEST_S3=1 $(GO) test -v -count=1 -run '^TestBucket$$' ./backup
	cd test && MOLDAU_TEST_S3=1 $(GO) test -v -p 1 -count=1 -timeout 30m -run Tiered ./cluster

test-keycloak: ## test OAUTHBEARER with tokens from Keycloak
	cd test && MOLDAU_TEST_KEYCLOAK=1 $(GO) test -v -count=1 -timeout 20m -run '^TestKeycloak$$' ./clients

test-deploy: ## test the image and deploy/ in namespaces, with Docker and Kubernetes (needs Debian, root and micromamba)
	cd test && CGO_ENABLED=0 MOLDAU_TEST_DEPLOY=1 $(GO) test -v -count=1 -timeout 1h ./deploy

test-streams-groups: ## count with Kafka Streams and group.protocol=streams while 30 processes are killed
	cd test && MOLDAU_TEST_STREAMS_KILLS=30 $(GO) test -v -count=1 -timeout 1h ./streamsgroups

test-mirror: ## follow the guide for moving from Apache Kafka with a mirror and with MirrorMaker 2
	cd test && MOLDAU_TEST_MIRROR=1 $(GO) test -v -count=1 -timeout 1h ./mirror
	cd test && MOLDAU_TEST_MIRROR=1 $(GO) test -v -count=1 -run '^TestMirrorMaker$$' ./migration

test-failover: ## fail over 100 times in the simulator and between real clusters, and test disaster recovery with faults
	MOLDAU_TEST_SOAK=1 $(GO) test -v -count=1 -timeout 30m -run '^TestConsistentFailovers$$' ./internal/sim
	cd test && MOLDAU_TEST_FAILOVERS=100 $(GO) test -v -count=1 -timeout 30m -parallel 2 ./failover

test-integrations: ## follow the guides for Kafka Connect, Flink, Spark and Storm, with kills (needs PostgreSQL)
	cd test && MOLDAU_TEST_INTEGRATIONS=1 $(GO) test -v -count=1 -timeout 1h ./integrations

test-postgres: ## test the PostgreSQL connectors at full length, with 50 kills (needs PostgreSQL)
	cd test && MOLDAU_TEST_POSTGRES=1 $(GO) test -v -count=1 -timeout 1h ./postgres

test-debezium: ## compare the source's Debezium envelope with Debezium (needs PostgreSQL, Java and Maven)
	cd test && MOLDAU_TEST_POSTGRES=1 $(GO) test -v -count=1 -run Debezium ./postgres

# PostgreSQL refuses to run as root, and another user cannot enter the usual cache directory.
test-postgres-newest: ## test the connectors with the newest PostgreSQL of conda-forge (needs micromamba)
	cd test && export MOLDAU_CACHE=$$(mktemp -d) && trap 'rm -rf "$$MOLDAU_CACHE"' EXIT && chmod 755 "$$MOLDAU_CACHE" && \
		MOLDAU_TEST_POSTGRES_PACKAGE=postgresql $(GO) test -v -count=1 -timeout 30m ./postgres

test-flights: ## compare a year of examples/flights with DuckDB, on Moldau and Apache Kafka, with kills
	cd test && MOLDAU_TEST_FLIGHTS=365 $(GO) test -v -count=1 -timeout 1h ./flights

test-console: ## test every flow of the web console in headless Chromium
	cd test && MOLDAU_TEST_CONSOLE=1 $(GO) test -v -count=1 -timeout 20m ./console

# The race detector skips the packages that start no goroutines, and those that only drive other packages.
SEQUENTIAL = internal/(core|sim|lint|admin/placement|proto/(config|schema|wire))
DRIVERS    = bench|examples|streams/internal/(batchtest|conformance)
CONCURRENT = $(shell $(GO) list ./... | grep -Ev '/moldau/($(SEQUENTIAL)|$(DRIVERS))($$|/)')
# The tests of streams instantiate so many generic types that optimizing them takes minutes. For the same
# reason, files that only run operators in the test driver have the build constraint !race.
UNOPTIMIZED = -gcflags='./streams=-N -l -dwarf=false'
RACEFLAGS ?= -short
# With more than one thread, the race detector of Go 1.26 can crash in a test that uses virtual time
# (golang.org/issue/78156). It compares happens-before relations, so it also finds races on one.
race: export RAPID_SEED ?= 1
race: ## run the short tests with the race detector, or all with RACEFLAGS= (needs a C compiler)
	@CGO_ENABLED=1 $(RARE_GC) $(TEST) -race -cpu 1 $(UNOPTIMIZED) $(RACEFLAGS) -timeout 30m $(SLOWEST) $(CONCURRENT)

# This fills the build cache for `make race`. CI runs it beside the other tests.
race-compile:
	@CGO_ENABLED=1 $(RARE_GC) $(GO) list -race $(UNOPTIMIZED) -export -test -deps $(CONCURRENT) >/dev/null

bench: ## benchmark Moldau against Apache Kafka and the hardware limit
	$(GO) run ./bench start $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench compaction $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench logins $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench apply $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench groups $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench scaleout $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench clients $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench queues $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench mirror $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench postgres $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench cold $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench cluster $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench tier $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench compare -tls $(filter -quick,$(BENCHFLAGS))
	$(GO) run ./bench compare $(BENCHFLAGS)

bench-streams: ## benchmark the streams library against Kafka Streams (BENCHFLAGS=-quick for a short run)
	$(GO) run ./bench streams $(BENCHFLAGS)

fuzz: ## run each fuzz target for FUZZTIME (make fuzz FUZZTIME=30s)
	@grep -rnoE --include='*_test.go' '^func Fuzz[A-Za-z0-9_]+' . | sed -E 's|^(\./.*)/[^/]+:[0-9]+:func (.*)|\1 \2|' | sort | \
	while read -r pkg target; do \
		echo "== $$target in $$pkg, $(FUZZTIME)"; \
		(cd "$$pkg" && $(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) .) || exit 1; \
	done

soak: ## run the randomized tests at full length, and each property test on SOAK_CHECKS new cases
	@MOLDAU_TEST_SOAK=1 $(MAIN_TEST) -count=1 -timeout 0 $(PACKAGES)
	RAPID_CHECKS=$(SOAK_CHECKS) $(GO) test -count=1 -timeout 0 $$(grep -rl --include=*_test.go '"pgregory.net/rapid"' cmd internal streams | xargs -n 1 dirname | sort -u | sed 's|^|./|')

TOPOLOGIES ?= 10000
topologies: ## compare TOPOLOGIES generated stream topologies with their batch evaluation
	$(GO) test -count=1 -timeout 0 ./streams/internal/batchtest -topologies $(TOPOLOGIES) -broker-topologies $$(($(TOPOLOGIES) / 50)) \
		-imperfect-topologies $$(($(TOPOLOGIES) / 5)) -wide-topologies $$(($(TOPOLOGIES) / 200))

sim: ## simulate a cluster with faults for SEEDS seeds, or print the trace of one SEED
	$(GO) run ./internal/sim/simulate $(if $(SEED),-seed $(SEED),-seeds $(SEEDS))

faults: ## run whole brokers and clients under random faults for SEEDS seeds, or for one SEED
	cd test && $(GO) run ./overlay "$(CURDIR)" "$(CURDIR)/bin/overlay"
	MOLDAU_TEST_SLOW_DISKS=1 MOLDAU_TEST_FAULTS=$(if $(SEED),$(SEED)-$(SEED),1-$(SEEDS)) \
		$(TEST) -tags synctests -overlay bin/overlay/overlay.json -count=1 -timeout 0 -failfast \
		./internal/node/broker -run '^TestFault'

powerloss: ## simulate power loss under load for POWERLOSS_TIME (needs root and /dev/fuse)
	cd test && POWERLOSS_TIME=$(POWERLOSS_TIME) $(GO) test -v -count=1 -timeout 0 ./powerloss

chaos: ## inject faults into a three-node cluster under real clients for CHAOS_TIME (needs Linux; CHAOS_SECURE=1 adds security, CHAOS_TIERED=1 tiered storage)
	cd test && CHAOS_TIME=$(CHAOS_TIME) $(GO) test -v -count=1 -timeout 0 ./chaos

mutate: ## check that the tests catch each deliberate bug in test/mutant
	cd test && $(GO) run ./mutant

docs: ## regenerate docs/reference from the code
	$(GO) test -count=1 -run 'Reference$$' ./internal/lint ./internal/cli -rewrite

cross: ## type-check the code and its tests for macOS, Windows and linux/arm64
	cd test && $(RARE_GC) $(GO) run ./cross .. darwin/arm64 windows/amd64 linux/arm64

clean: ## remove bin/
	rm -rf bin
